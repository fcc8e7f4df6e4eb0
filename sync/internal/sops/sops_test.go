package sops

import (
	"errors"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"filippo.io/age"
	"go.yaml.in/yaml/v4"
)

var fixtures = strings.Fields(`app.env app.yaml partial.yaml mac-only.yaml flat.yaml app.json partial.json
	app.ini partial.ini app.bin crlf.env mac-only.env`)

func read(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func testKey(t testing.TB) string {
	return regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString(read(t, "key.txt"))
}

func decrypt(name, text string, keys ...string) (string, error) {
	f, err := Parse(name, []byte(text))
	if err != nil {
		return "", err
	}
	out, err := f.Decrypt(keys)
	return string(out), err
}

// meaning drops the formatting of YAML and JSON.
func meaning(t *testing.T, name, text string) (documents []any) {
	if !strings.HasSuffix(name, ".yaml") && !strings.HasSuffix(name, ".json") {
		return []any{text}
	}
	for part := range strings.SplitSeq(text, "---\n") {
		var doc any
		if err := yaml.Unmarshal([]byte(part), &doc); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, text)
		}
		documents = append(documents, doc)
	}
	return documents
}

func TestDecryptMatchesSOPS(t *testing.T) {
	other, _ := age.GenerateX25519Identity()
	for _, name := range fixtures {
		text, want := read(t, "encrypted/"+name), read(t, "decrypted/"+name)
		got, err := decrypt(name, text, other.String(), testKey(t))
		if err != nil || strings.Contains(got, Marker) ||
			!reflect.DeepEqual(meaning(t, name, got), meaning(t, name, want)) {
			t.Errorf("%s: %v\ngot:\n%s\nwant:\n%s", name, err, got, want)
		}
		if _, err := decrypt(name, text, other.String()); err == nil || !strings.Contains(err.Error(), "no age key") {
			t.Errorf("%s with a wrong key: %v", name, err)
		}
	}
}

func TestTamperedFilesAreRejected(t *testing.T) {
	type edit struct{ file, pattern, with, want string }
	edits := []edit{
		{"app.env", `TAG=15`, "TAG=16", "MAC mismatch"},
		{"app.env", `URL=.*\n`, "", "MAC mismatch"},
		{"app.env", `(QUOTED.*\n)(export.*\n)`, "$2$1", "MAC mismatch"},
		{"app.env", `EMPTY=`, "ADDED=1", "MAC mismatch"},
		{"app.env", `URL=`, "URI=", "authentication"},
		{"app.env", `sops_.*\n`, "", "no SOPS MAC"},
		{"app.env", `sops_age.*\n`, "", "no age recipient"},
		{"app.env", `sops_mac=`, "sops_mac_only_encrypted=true\n$0", "MAC mismatch"},
		{"app.env", `EMPTY=`, "<<<<<<< HEAD", "NAME=VALUE"},
		{"partial.yaml", `port: 5432`, "port: 1", "MAC mismatch"},
		{"mac-only.yaml", `password: .*`, "password: other", "not encrypted"},
		{"mac-only.yaml", `port: 5432`, "$0\n    password: added", "not encrypted"},
		{"mac-only.env", `EMPTY=`, "PASSWORD=added", "not encrypted"},
		{"app.json", `type:str`, "type:int", "authentication"},
	}
	for _, name := range fixtures {
		edits = append(edits, edit{name, `,data:`, ",data:AAAA", "authentication"},
			edit{name, `(lastmodified\W+)2`, "${1}1", "MAC mismatch"}, edit{name, `YWdl`, "AAAA", "data key"})
	}
	for _, e := range edits {
		text := regexp.MustCompile(e.pattern).ReplaceAllString(read(t, "encrypted/"+e.file), e.with)
		got, err := decrypt(e.file, text, testKey(t))
		if at, ok := errors.AsType[*Error](err); got != "" || !ok || at.Line == 0 || !strings.Contains(at.Message, e.want) {
			t.Errorf("%+v: %q, %v", e, got, err)
		}
	}
}

func FuzzDecrypt(f *testing.F) {
	for _, name := range fixtures {
		text := read(f, "encrypted/"+name)
		f.Add(text)
		f.Add(text[len(text)/3:])
		f.Add(text[:len(text)-100])
	}
	key := testKey(f)
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := decrypt("file", text, key); err != nil && strings.Contains(got+err.Error(), "canary") {
			t.Errorf("plaintext escaped: %q, %v", got, err)
		}
	})
}

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/member/statearchive"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// gitopsd runs a command with a data directory, and gives what it prints.
func gitopsd(t *testing.T, dir string, args ...string) (string, error) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root: it is asked for before anything is looked at")
	}
	cmd := command("test")
	var out bytes.Buffer
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetIn(strings.NewReader(""))
	cmd.SetArgs(append(args, "--data-dir", dir, "--run-dir", filepath.Join(dir, "run"), "--keeper", os.Args[0], "--instance", "tst"))
	err := cmd.Execute()
	return out.String(), err
}

func says(t *testing.T, what, got string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want %s\n%s", what, err, want, got)
	}
}

// halfOf makes a directory of the server n-a of a cluster of two that vote, and of which the other was never there.
func halfOf(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "node-id"), []byte("n-a\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	st, err := store.Open(store.Options{Dir: filepath.Join(dir, "log"), ID: "n-a"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- st.Run(ctx) }()
	item := state.Item{
		state.Set("cluster", state.Cluster{ID: "c-1"}), state.Set("n-a", state.Node{Name: "alpha", Role: state.RoleServer}),
		state.Set("n-b", state.Node{Name: "beta", Role: state.RoleServer}), state.Set("n-c", state.Node{Name: "gamma", Role: state.RoleWorker}),
		state.Set("release", state.Release{Stack: manifest.Stack{Name: "shop"}, Services: map[string]string{"web": "spec"}}),
		state.Set("spec", state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Mounts: []manifest.Mount{
			{Kind: manifest.MountContent, Source: "nginx.conf", Target: "/a", Digest: blob.Digest([]byte("lost"))},
		}}}}}),
	}
	if _, err := st.Propose(ctx, state.Command{Items: []state.Item{item}}); err != nil {
		t.Fatal(err)
	}
	if err := st.PutServer(ctx, store.Server{ID: "n-b", Address: "nowhere", Voter: true}); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	return dir
}

// It says what it will do and what is lost, and does nothing without a word; then the node decides alone, and what was there before is kept.
func TestRecover(t *testing.T) {
	dir := halfOf(t)
	told, err := gitopsd(t, dir, "recover")
	says(t, "without a word", told, err, "pass --yes")
	for _, want := range []string{
		"Cluster c-1 will continue with alpha", "as gone: beta\n", "reachable: gamma\n", "will be lost",
		"Missing repository files: 1.", "shop/web: nginx.conf (sha256:", "second cluster",
	} {
		if !strings.Contains(told, want) {
			t.Errorf("it does not say %q:\n%s", want, told)
		}
	}
	unlock, err := lock(filepath.Join(dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	told, err = gitopsd(t, dir, "recover", "--yes")
	says(t, "while an agent runs", told, err, "another gitopsd is using "+dir)
	unlock()
	if told, err = gitopsd(t, dir, "recover", "--yes"); err != nil || !strings.Contains(told, "alpha is now the only voter") || !strings.Contains(told, dir+"/log.before-recover-") {
		t.Fatalf("%v\n%s", err, told)
	}
	told, err = gitopsd(t, dir, "recover", "--yes")
	says(t, "again", told, err, "alpha is the only voter")

	st, err := store.Open(store.Options{Dir: filepath.Join(dir, "log"), ID: "n-a"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- st.Run(ctx) }()
	if _, err := st.Propose(ctx, state.Command{Items: []state.Item{{state.Set("x", state.Event{Kind: "test"})}}}); err != nil {
		t.Errorf("it does not decide: %v", err)
	}
	if e, _ := st.View().Nodes.Get("n-b"); e.Value.Gone == nil {
		t.Error("the lost server is not gone")
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestConfirmation(t *testing.T) {
	for answer, ok := range map[string]bool{"c-1\n": true, " c-1 ": true, "": false, "y\n": false, "c-2\n": false} {
		var asked bytes.Buffer
		if err := confirmed(bufio.NewReader(strings.NewReader(answer)), &asked, "c-1"); (err == nil) != ok || !strings.Contains(asked.String(), "c-1") {
			t.Errorf("%q: %v", answer, err)
		}
	}
}

func TestNothingToRecoverOrRestore(t *testing.T) {
	dir := t.TempDir()
	told, err := gitopsd(t, dir, "recover", "--yes")
	says(t, "an empty directory", told, err, "no Raft log in "+dir)
	told, err = gitopsd(t, dir, "recover", "now")
	says(t, "an argument", told, err, "takes no argument")
	told, err = gitopsd(t, dir, "restore")
	says(t, "no file", told, err, "accepts 1 arg")
	told, err = gitopsd(t, dir, "restore", "none.age")
	says(t, "no key", told, err, "--identity")
	told, err = gitopsd(t, dir, "restore", "none.age", "--identity", filepath.Join(dir, "none"))
	says(t, "no such key", told, err, "no such file")
}

// A backup is restored into an empty directory only, with the key that it is for; what fails leaves the directory empty.
func TestRestore(t *testing.T) {
	node, err := seal.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	files := t.TempDir()
	keys := map[string]string{}
	for name, text := range map[string]string{
		"key": "# created: today\nAGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX\n", "junk": "AGE-SECRET-KEY-1JUNK", "empty": "# nothing\n",
	} {
		keys[name] = filepath.Join(files, name)
		if err := os.WriteFile(keys[name], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	keys["other"] = filepath.Join(files, "other")
	if _, err := seal.LoadKey(keys["other"]); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(keys["key"])
	if err != nil {
		t.Fatal(err)
	}
	person, err := seal.ParseKey(text)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := seal.Seal("shop/db", []byte("c4n4ry"), map[string]string{"n-a": node.Public()})
	if err != nil {
		t.Fatal(err)
	}
	facts := state.New()
	if _, err := facts.Try(time.Unix(1, 0).UTC(), []state.Item{{
		state.Set("cluster", state.Cluster{ID: "c-1", Pool: []string{"10.0.0.0/8"}}), state.Set("n-a", state.Node{Name: "alpha", Block: "10.0.0.0/20"}), state.Set("shop/db", secret),
		state.Set("shop", state.Stack{Name: "shop"}), state.Set("n-a/volume/data", state.Volume{Name: "data", Stack: "shop", Node: "n-a"}),
	}}); err != nil {
		t.Fatal(err)
	}
	sealed, err := statearchive.SealTo(facts.View(), node, "n-a", person.Public())
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if err := statearchive.WriteFrom(&file, person.Public(), statearchive.Header{Made: time.Unix(2, 0), Cluster: "c-1", Node: "alpha"}, sealed, nil, nil); err != nil {
		t.Fatal(err)
	}
	age := filepath.Join(files, "backup.age")
	cut := filepath.Join(files, "cut.age")
	if err := errors.Join(os.WriteFile(age, file.Bytes(), 0o600), os.WriteFile(cut, file.Bytes()[:file.Len()-10], 0o600)); err != nil {
		t.Fatal(err)
	}

	dir := filepath.Join(t.TempDir(), "data")
	for what, c := range map[string]struct{ file, key, want string }{
		"another key":        {age, "other", "encrypted to another key"},
		"a key that is none": {age, "junk", "expected an `age-keygen` file"},
		"an empty key file":  {age, "empty", "contains no key"},
		"cut short":          {cut, "key", "truncated"},
		"no backup":          {keys["key"], "key", "not an age file"},
	} {
		told, err := gitopsd(t, dir, "restore", c.file, "--identity", keys[c.key])
		says(t, what, told, err, c.want)
		if err != nil && strings.Contains(err.Error(), "1JUNK") {
			t.Errorf("%s: the error tells the key: %v", what, err)
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("%s: %s is left", what, left[0].Name())
		}
	}
	told, err := gitopsd(t, dir, "restore", age, "--identity", keys["key"])
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"by alpha of cluster c-1 at 1970-01-01T00:00:02Z: 1 stacks, 0 sources, 1 secrets", "a new cluster, c-", "not in the backup: 1."} {
		if !strings.Contains(told, want) {
			t.Errorf("it does not say %q:\n%s", want, told)
		}
	}
	told, err = gitopsd(t, dir, "restore", age, "--identity", keys["key"])
	says(t, "a second time", told, err, "is not empty")
	clear := false
	if err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var b []byte
			b, err = os.ReadFile(path)
			clear = clear || bytes.Contains(b, []byte("c4n4ry"))
		}
		return err
	}); err != nil || clear {
		t.Errorf("a secret is in clear on the disk: %v, %v", clear, err)
	}
	id, err := os.ReadFile(filepath.Join(dir, "node-id"))
	if err != nil {
		t.Fatal(err)
	}
	key, err := seal.LoadKey(filepath.Join(dir, "node.key"))
	if err != nil {
		t.Fatal(err)
	}
	st, err := store.Open(store.Options{Dir: filepath.Join(dir, "log"), ID: strings.TrimSpace(string(id))})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()
	e, _ := st.View().Secrets.Get("shop/db")
	if value, err := key.Open(e.Value, strings.TrimSpace(string(id))); err != nil || string(value) != "c4n4ry" {
		t.Errorf("the secret does not open: %v", err)
	}

	same := filepath.Join(t.TempDir(), "data")
	if told, err = gitopsd(t, same, "restore", age, "--identity", keys["key"], "--same-cluster"); err != nil || !strings.Contains(told, "only server of cluster c-1") {
		t.Errorf("the same cluster: %v\n%s", err, told)
	}
}

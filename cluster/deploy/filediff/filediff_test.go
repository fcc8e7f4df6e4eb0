package filediff

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestUnified(t *testing.T) {
	got := Unified("nginx.conf", []byte("1\n2\n3\nproxy_pass http://a;\n5\n6\n7\n8\n9\n"),
		[]byte("1\n2\n3\nproxy_pass http://b;\n5\n6\n7\n8\n9\n10\n"))
	want := "=== nginx.conf\n@@ -2 +2 @@\n 2\n 3\n-proxy_pass http://a;\n+proxy_pass http://b;\n 5\n 6\n" +
		"@@ -8 +8 @@\n 8\n 9\n+10\n"
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	for want, content := range map[string]string{
		"binary": "\x00", "too large": strings.Repeat("x", MaxSize+1), "301 more lines": strings.Repeat("x\n", 500),
	} {
		if got := Unified("f", nil, []byte(content)); !strings.Contains(got, want) || len(got) > 1000 {
			t.Errorf("got %.100q, want %s", got, want)
		}
	}
}

func TestSecretsAreMasked(t *testing.T) {
	for name, content := range map[string]string{
		"a.yml":       "db:\n  password: hunter2\n",
		"b.yml":       "api_key: |\n  hunter2\n\n  hunter2\n",
		"c.json":      `{"user": "a", "clientSecret": "hunter2"}`,
		"d.ini":       "smtp.password = two words hunter2",
		"e.xml":       "<password>hunter2</password>",
		"f.php":       "define('DB_PASSWORD', 'hunter2');",
		"g.xml":       `<property name="password" value="hunter2"/>`,
		"redis.conf":  "requirepass hunter2",
		"nginx.conf":  `proxy_set_header Authorization "Bearer hunter2";`,
		"url.conf":    "url postgres://app:hunter2@db/app",
		"Caddyfile":   "admin $2a$14$hunter2",
		"bundle.crt":  "-----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY-----\n",
		"a/.htpasswd": "admin:hunter2",
	} {
		changed := strings.ReplaceAll(content, "hunter2", "hunter3") + "\nport: 1\n"
		got := Unified(name, []byte(content), []byte(changed))
		if strings.Contains(got, "hunter") || !strings.Contains(got, "+port: 1") && name != "a/.htpasswd" {
			t.Errorf("got\n%s", got)
		}
	}
}

func TestAnnotateNamesTheChangedFilesOfADirectory(t *testing.T) {
	blobs := map[string][]byte{}
	put := func(data []byte) string {
		blobs[blob.Digest(data)] = data
		return blob.Digest(data)
	}
	service := func(files ...string) *manifest.Service {
		var list []manifest.ListingEntry
		for _, file := range files {
			name, content, _ := strings.Cut(file, "=")
			list = append(list, manifest.ListingEntry{Path: name, Digest: put([]byte(content))})
		}
		m := manifest.Mount{Target: "/etc", Source: "conf", Dir: true, Digest: put(manifest.Canonical(list))}
		return &manifest.Service{Containers: []manifest.Container{{Name: "web", Mounts: []manifest.Mount{m}}}}
	}
	next := service("a=2", "new=x", "same=1", "unknown=?")
	_, changes := manifest.Compare(service("a=1", "gone=y", "same=1"), next)
	delete(blobs, put([]byte("?")))
	Annotate(changes, next, func(digest string) (io.ReadCloser, error) {
		if blobs[digest] == nil {
			return nil, blob.ErrMissing
		}
		return io.NopCloser(bytes.NewReader(blobs[digest])), nil
	})
	want := "=== conf/a\n@@ -1 +1 @@\n-1\n+2\n=== conf/gone\n@@ -1 +1 @@\n-y\n=== conf/new\n@@ -1 +1 @@\n+x\n" +
		"=== conf/unknown (changed)\n"
	if len(changes) != 1 || changes[0].Diff != want {
		t.Errorf("got %+v", changes)
	}
}

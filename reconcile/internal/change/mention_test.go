package change

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestContainsHost(t *testing.T) {
	for text, want := range map[string]bool{
		"app":                         true,
		"proxy_pass http://app:8000;": true,
		"postgres://me:pw@app/db":     true,
		"my-app app.shop":             true,
		"/srv/app/main.py":            false,
		"my-app:80":                   false,
		"app://app:secret@db/app":     false,
		"www.app":                     false,
		"app_data apps":               false,
	} {
		if got := containsHost(text, "app", ""); got != want {
			t.Errorf("%q: got %t", text, got)
		}
	}
}

func TestCallSkipsAccounts(t *testing.T) {
	spec := &manifest.Service{Containers: []manifest.Container{{Mounts: []manifest.Mount{{Digest: "d"}}}}}
	for text, isCall := range map[string]bool{
		`connect(host="db", user="postgres", dbname='postgres')`: false,
		`connect(user="postgres", host="postgres")`:              true,
		`connect("user=app host=postgres")`:                      true,
	} {
		files := func(manifest.Mount) map[string]string { return map[string]string{"/app.py": text} }
		if got := Call(spec, Holding{Kind: KindName, Network: "data", Value: "postgres"}, "db", files); (got != "") != isCall {
			t.Errorf("%s: %q", text, got)
		}
	}
}

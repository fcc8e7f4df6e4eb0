package change

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyAnAddressIsACall(t *testing.T) {
	spec := &manifest.Service{Containers: []manifest.Container{{Mounts: []manifest.Mount{{Digest: "d"}}}}}
	for text, isCall := range map[string]bool{
		"proxy_pass http://app;":                       true,
		"targets: [app.shop:9100]":                     true,
		"postgres://me:pw@app/db":                      true,
		`connect(user="app", host="app")`:              true,
		"DB_HOST=app":                                  true,
		"psql -h app":                                  true,
		`connect(host="db", user="app", dbname='app')`: false,
		"  # proxy_pass http://app:8000;":              false,
		"create table app (id int);":                   false,
		"entryPoints:\n  app:\n    address: \":80\"":   false,
		"/srv/app/main.py example/app:1":               false,
		"my-app:80 www.app:80 http://app.example.org":  false,
		"app://app:secret@db/app":                      false,
	} {
		files := func(manifest.Mount) map[string]string { return map[string]string{"/conf": text} }
		if got := Call(spec, Holding{Kind: KindName, Network: "data", Value: "app"}, "shop", files); (got != "") != isCall {
			t.Errorf("%s: %q", text, got)
		}
	}
}

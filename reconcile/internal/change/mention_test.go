package change

import "testing"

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

package api

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestServiceConfigIsMasked(t *testing.T) {
	svc := &manifest.Service{
		Name: "web",
		Containers: []manifest.Container{{
			Name: "web", Command: &[]string{"serve", "--password", "hidden-1"},
			Env:     map[string]string{"API_TOKEN": "hidden-2", "DB": "pg://u:hidden-3@db", "X": "hidden-4", "MODE": "fast"},
			Secrets: []manifest.SecretUse{{Secret: "db-password", Target: "/run/db"}},
		}},
		Routes: []manifest.Route{{Headers: map[string]string{"Authorization": "hidden-5", "X-Api-Key": "hidden-6"}}},
	}
	svc.MarkSensitive(func(_, value string) bool { return value == "hidden-4" })
	config, err := maskService(svc)
	text := string(config)
	if err != nil || strings.Contains(text, "hidden") || !strings.Contains(text, `"MODE":"fast"`) ||
		!strings.Contains(text, "db-password") {
		t.Errorf("%s, %v", text, err)
	}
}

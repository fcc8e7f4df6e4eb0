package policy

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestDockerSocketResolution(t *testing.T) {
	const exemption = "exemptions: [{rule: baseline/engine-sockets, stack: shop, service: %s, reason: x, until: %s}]"
	for _, c := range []struct {
		settings, exemptions string
		kind                 manifest.MountKind
		decision             Decision
	}{
		{"", "", manifest.MountDockerAPI, Allow},
		{"level: warn", "", manifest.MountBind, Warn},
		{"sets: {baseline: off}", "", manifest.MountBind, Allow},
		{"{level: warn, dockerAPI: read}", "", manifest.MountDockerAPI, Allow},
		{"", fmt.Sprintf(exemption, "web", "2090-01-01"), manifest.MountBind, Allow},
		{"", fmt.Sprintf(exemption, "web", "2001-01-01"), manifest.MountBind, Deny},
		{"", fmt.Sprintf(exemption, "db", "2090-01-01"), manifest.MountDockerAPI, Allow},
	} {
		src, err := LoadSource(fstest.MapFS{
			SettingsFile: {Data: []byte(c.settings)}, ExemptionsFile: {Data: []byte(c.exemptions)},
		})
		if err != nil {
			t.Fatal(err)
		}
		e := newEngine(t, Options{Source: src})
		for _, given := range []manifest.MountKind{manifest.MountDockerAPI, manifest.MountBind} {
			mounts := []manifest.Mount{{Kind: given, Source: "/var/run/docker.sock", Target: "/s"}}
			stack, changed := e.ResolveDockerSockets(manifest.Stack{Name: "shop", Services: []manifest.Service{
				{Name: "web", Containers: []manifest.Container{{Name: "web", Mounts: mounts}}},
			}})
			kind, decision := stack.Services[0].Main().Mounts[0].Kind, review(t, e, Input{Stack: stack}).Decision
			if kind != c.kind || decision != c.decision || changed != (kind != given) || mounts[0].Kind != given {
				t.Errorf("%+v from %s: got %s, %s, changed %t", c, given, kind, decision, changed)
			}
		}
	}
	_, err := LoadSource(fstest.MapFS{SettingsFile: {Data: []byte("dockerAPI: write")}})
	if !strings.Contains(fmt.Sprint(err), `policy.yaml:1: unknown dockerAPI access "write"`) {
		t.Errorf("got %v", err)
	}
}

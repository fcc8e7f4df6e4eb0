package taskrun

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestTemplatesOfATask(t *testing.T) {
	j := mounter(t, manifest.Service{Labels: map[string]string{"tier": "front"}})
	j.cfg.Node, j.Node = "n-1", state.Node{Name: "alpha", Platform: "linux/arm64"}
	j.Task.Slot, j.Task.Gen = 2, 7
	check := func(text, want string) {
		t.Helper()
		if got := j.expandTemplates(text); got != want {
			t.Errorf("%s is %q, want %q", text, got, want)
		}
	}
	check("{{.Service.ID}} {{.Service.Name}} {{.Service.Labels.tier}}", "shop_web shop_web front")
	check(`{{index .Service.Labels "com.docker.stack.namespace"}}`, "shop")
	check("{{.Node.ID}} {{.Node.Hostname}} {{.Node.Platform.OS}} {{.Node.Platform.Architecture}}", "n-1 alpha linux arm64")
	check("{{.Task.ID}} {{.Task.Name}} {{.Task.Slot}}", "shop_web.2.7 shop_web.2.7 2")
	check("{{.User}} of {{ its own }}", "{{.User}} of {{ its own }}")
	j.Node.Hostname = "alpha.example.org" // which is not what people call the node
	check("{{.Node.Hostname}}", "alpha.example.org")
}

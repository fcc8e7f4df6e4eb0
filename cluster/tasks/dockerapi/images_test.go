package dockerapi

import (
	"net/url"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// setImage gives a stack's task a container, whose image has a digest that repeats the digit.
func (f *fixture) setImage(stack, digit string, c manifest.Container) (digest string) {
	id := state.TaskID(stack, "web", 1, 1)
	task, _ := f.View().Tasks.Get(id)
	report, _ := f.View().Reports.Get(id)
	digest = "sha256:" + strings.Repeat(digit, 64)
	c.Name = "web"
	c.Env = map[string]string{"A": "hidden"}
	task.Value.Spec = digit
	report.Value.Images = map[string]string{"web": digest}
	spec := state.Spec{Service: manifest.Service{Name: "web", Replicas: 1, Containers: []manifest.Container{c}}}
	f.apply(state.Set(digit, spec), state.Set(id, task.Value), state.Set(id, report.Value))
	return digest
}

func TestImagesOfVisibleContainers(t *testing.T) {
	f := newFixture(t)
	f.expect("GET /images/json", 200, "^[]") // no digest is reported yet
	node, _ := f.View().Nodes.Get("n1")
	node.Value.Platform = "linux/arm/v7"
	f.apply(state.Set("n1", node.Value))
	pulled := f.setImage("shop", "a", manifest.Container{Image: "ghcr.io/shop/web:1"})
	f.setImage("proxy", "b", manifest.Container{Image: "docker.io/library/proxy:latest"})
	foreign := f.setImage("hidden", "c", manifest.Container{Image: "docker.io/library/other:hidden"})

	names := `"RepoTags":["ghcr.io/shop/web:1"],"RepoDigests":["ghcr.io/shop/web@` + pulled + `"]`
	for _, ref := range []string{"ghcr.io/shop/web:1", "ghcr.io/shop/web@" + pulled, pulled, "aaaaaaaaaaaa"} {
		f.expect("GET /v1.47/images/"+ref+"/json", 200, names)
	}
	f.expect("GET /images/"+pulled+"/json", 200, `"Architecture":"arm","Variant":"v7","Os":"linux"`)
	f.expect("GET /images/proxy/json", 200, `"RepoTags":["proxy:latest"]`)
	f.expect("GET /images/docker.io/library/proxy:latest/json", 200, `"RepoTags":["proxy:latest"]`)
	f.expect("GET /images/ghcr.io/shop/web:2/json", 404, "No such image")
	f.expect("GET /images/"+foreign+"/json", 404, "No such image")
	f.expect("GET /images/json", 200, `"Containers":1`)
	f.expect("GET /images/json?filters="+url.QueryEscape(`{"dangling":["true"]}`), 200, "^[]")
	f.expect("GET /images/json?filters="+url.QueryEscape(`{"reference":["proxy"]}`), 200, `"proxy:latest"`)
	f.expect("GET /info", 200, `"Images":2`)

	f.setImage("proxy", "a", manifest.Container{Image: "ghcr.io/shop/web:1"})
	f.expect("GET /images/json", 200, `"Containers":2`)
	pinned := f.setImage("shop", "d", manifest.Container{Image: "docker.io/library/db:2@sha256:" + strings.Repeat("d", 64)})
	f.expect("GET /images/db:2@"+pinned+"/json", 200, `"RepoTags":["db:2"],"RepoDigests":["db@`+pinned+`"]`)

	// Diun skips an image without digests, which no registry has.
	built := f.setImage("shop", "e", manifest.Container{Image: "docker.io/library/own:1", Builds: []manifest.Build{{}}})
	f.expect("GET /images/"+built+"/json", 200, `"RepoDigests":[]`)
}

func TestUnservedCallIsNotedOnce(t *testing.T) {
	f := newFixture(t)
	f.client.clients.Store(f.client.task, f.client)
	f.expect("GET /containers/none/json", 404, "No such container")
	f.expect("GET /images/none/json", 404, "No such image")
	if got := f.client.notices(f.View()); len(got) > 0 {
		t.Errorf("missing objects left the notices %+v", got)
	}
	f.expect("GET /v1.47/volumes/private-name", 404, "has no")
	noted := f.View().Index
	f.expect("GET /images/web/history", 404, "has no")
	got := f.client.notices(f.View())
	if len(got) != 1 || got[0].Reason.ID != catalog.DockerUnserved || got[0].Severity != api.SeverityInfo || f.View().Index != noted {
		t.Fatalf("got the notices %+v, and %d more log entries", got, f.View().Index-noted)
	}
	if text := got[0].Reason.Message; !strings.Contains(text, "/volumes") || strings.Contains(text, "private-name") {
		t.Errorf("the note is %q", text)
	}
	f.expect("POST /containers/shop-web-1/stop", 403, "dockerAPI: control")
	if got := f.client.notices(f.View()); len(got) != 2 {
		t.Errorf("the note and the refusal are %+v", got)
	}
}

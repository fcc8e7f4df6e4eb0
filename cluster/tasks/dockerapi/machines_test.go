package dockerapi

import (
	"net/http"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// list makes the task of a stack a listed one on a node.
func (f *fixture) list(stack, node, project string) {
	spec, _ := f.View().Specs.Get("spec")
	spec.Value.Service.Node = f.View().NodeName(node)
	spec.Value.Service.Project = project
	task, _ := f.View().Tasks.Get(stack + "/web.1.1")
	task.Value.Node = node
	task.Value.Spec = stack
	f.apply(state.Set(stack, spec.Value), state.Set(task.Value.ID, task.Value),
		state.Set(stack+"/web", state.Service{Target: stack}))
}

func TestListedTaskSeesItsMachine(t *testing.T) {
	f := newFixture(t)
	f.apply(state.Set("n2", state.Node{Name: "two"}))
	f.list("shop", "n2", "store")
	f.expect("GET /containers/shop-web-1/json", http.StatusOK, `"shop/web.1.1"`) // the caller is unlisted

	f.list("proxy", "n1", "")
	id := objectID("container", "shop/web.1.1", "web")
	for _, path := range []string{"containers/shop-web-1/json", "containers/store-web-1/json", "containers/" + id + "/json",
		"containers/" + id + "/stats", "services/shop_web", "services/store_web"} {
		f.expect("GET /"+path, http.StatusNotFound, "")
	}
	f.expect("GET /info", http.StatusOK, `"Containers":1,`)

	f.list("shop", "n1", "store")
	f.expect("GET /containers/store-web-1/json", http.StatusOK, `"com.docker.compose.project":"store"`)
}

package cluster

import (
	"errors"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func errorOf[T any](_ T, err error) error { return err }

// Other nodes enforce the restriction, and ordinary workers keep their rights.
func TestRestrictedWorkerRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, ctx := w.first("a"), t.Context()
		plain, edge := a.join("plain", state.RoleWorker), a.joinRestricted("edge")
		task := a.has(1)
		edge.stop()
		edge.start()
		edge.until("it has registered again", func(*state.View) bool { return edge.member.IsCaughtUp() })
		agree(a, plain, edge)
		plain.do(label("a", "x", "1"))
		for _, target := range []*machine{a, plain} {
			c, err := edge.member.Client(target.id())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := c.Status(ctx, ""); err != nil {
				t.Errorf("status from %s: %v", target.name, err)
			}
			for name, err := range map[string]error{
				"token": errorOf(c.Operate(ctx, api.Operation{Kind: api.OpTokenCreate, ID: "1"})),
				"exec": errorOf(c.Exec(ctx, api.ExecRequest{Task: task, Command: []string{"id"}},
					api.ClientStreams{})),
				"inspect":     errorOf(c.Inspect(ctx, task)),
				"measure":     errorOf(c.Measure(ctx, api.MeasureRequest{Task: task})),
				"source test": errorOf(c.TestSource(ctx, api.SourceSpec{Name: "s", URL: "/srv/s"})),
				"image":       errorOf(c.Image(ctx, "web:1", "")),
				"logs":        c.Logs(ctx, api.LogQuery{Task: task}, func(api.LogLine) error { return nil }),
			} {
				if api.KindOf(err) != api.Denied {
					t.Errorf("%s on %s: got %v, want a denial", name, target.name, err)
				}
			}
		}
		if err := edge.Consistent(ctx); err != nil {
			t.Errorf("consistent read: %v", err)
		}
		for name, change := range map[string]func(*state.Node){
			"restriction":   func(n *state.Node) { n.Restricted = false },
			"host name":     func(n *state.Node) { n.Hostname = "a" },
			"engine labels": func(n *state.Node) { n.EngineLabels = map[string]string{"trusted": "yes"} },
		} {
			e, _ := a.View().Nodes.Get(edge.id())
			change(&e.Value)
			_, err := edge.propose(ctx, state.Command{Items: []state.Item{{state.Put(edge.id(), e.Version, e.Value)}}})
			if api.KindOf(err) != api.Denied {
				t.Errorf("changing its %s: got %v, want a denial", name, err)
			}
		}
		edge.put(state.Set(task, state.Report{Node: edge.id()}))
		edge.put(state.Set("shop/future.1.1", state.Report{Node: edge.id()}))
		edge.put(state.Set(edge.id()+"/volume/db", state.Volume{
			Node:  edge.id(),
			Kind:  manifest.MountVolume,
			Name:  "db",
			Stack: "shop",
		}))
		if v := a.View(); v.Reports.Len()+v.Volumes.Len() > 0 {
			t.Error("it wrote records for tasks that are not its own")
		}
		const own = "shop/web.2.1"
		a.put(state.Set(own, state.Task{ID: own, Stack: "shop", Service: "web", Node: edge.id()}))
		edge.put(state.Set(own, state.Report{Node: edge.id()}))
		if a.View().Reports.Ref(own) == nil {
			t.Error("the report of its own task was dropped")
		}
	})
}

func TestRestrictedWorkerGetsOnlyWhatItsTasksUse(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		edge := a.joinRestricted("edge")
		for _, registry := range []string{"used.example", "other.example"} {
			a.do(api.Operation{Kind: api.OpRegistryLogin, Secret: &api.SecretValue{Name: registry, Value: []byte("p")}})
		}
		spec, digests := contentSpec(t, a.cfg.Blobs)
		if err := edge.files.Keep(t.Context(), digests); api.KindOf(err) != api.Denied {
			t.Errorf("files without a task: got %v, want a denial", err)
		}
		spec.Service.Containers[0].Image = "used.example/web:1"
		task := state.Task{
			ID:      "shop/web.1.1",
			Stack:   "shop",
			Service: "web",
			Node:    edge.id(),
			Spec:    "s",
			Desired: state.DesiredStop,
		}
		a.put(state.Set("s", spec), state.Set(task.ID, task))
		edge.until("it can open its registry's login", func(*state.View) bool {
			login, _ := edge.secrets.Login("used.example")
			return login != nil
		})
		if _, err := edge.secrets.Login("other.example"); err == nil {
			t.Error("it can open the login of another registry")
		}
		if err := edge.files.Keep(t.Context(), digests); err != nil {
			t.Errorf("files of its task: %v", err)
		}
		edge.images.mu.Lock()
		edge.images.here["own:1"] = digests[0]
		edge.images.mu.Unlock()
		if _, err := a.Node.images.Resolve(t.Context(), "own:1", ""); !errors.Is(err, runtime.ErrNotFound) {
			t.Errorf("the server accepts an image from it: %v", err)
		}
	})
}

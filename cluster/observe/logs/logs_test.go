package logs

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestLogOnAnUnreachableNodeIsNotCalledEmpty(t *testing.T) {
	s := statetest.New()
	if _, err := s.Try(time.Unix(1e9, 0), []state.Item{{
		state.Set("n1", state.Node{Name: "one"}), state.Set("n2", state.Node{Name: "two", Gone: &state.Gone{}}),
		state.Set("shop/db.1.1", state.Task{Stack: "shop", Service: "db", Node: "n2"}),
		state.Set("shop/web.1.1", state.Task{Stack: "shop", Service: "web", Node: "n2"}),
		state.Set("shop/web.2.2", state.Task{Stack: "shop", Service: "web", Node: "n1"}),
	}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ service, task, want string }{
		{"db", "", "two"}, {"web", "", ""}, {"web", "shop/web.1.1", "two"}, {"", "", ""}, {"removed", "", ""},
	} {
		if got := unreachableHolder(s.View(), api.LogQuery{Stack: "shop", Service: c.service, Task: c.task}); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

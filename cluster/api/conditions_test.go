package api

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var viewer = Caller{Name: "ci", Role: RoleViewer}

func TestOutagesAreInStatusAndMetrics(t *testing.T) {
	for _, c := range []struct {
		name            string
		cause           func(*replica)
		message, metric string
	}{
		{"no quorum", func(r *replica) { r.isolated.Store(true) },
			"no leader for 4s (1 of 3 servers reachable)", "gitopsd_cluster_has_quorum 0"},
		{"missing", func(r *replica) { r.apply(t, state.Change{Table: "tasks", Key: "shop/web.1.1", Force: true}) },
			"no task is running for shop/web", `gitopsd_stack_missing{stack="shop"} 1`},
		{"overlay", func(r *replica) {
			r.apply(t, state.Set("n1", state.Node{Name: "alpha", Unreachable: []string{"n2"}}))
		}, "alpha cannot reach beta", `gitopsd_overlay_unreachable_peers{id="n1",node="alpha"} 1`},
		{"removed node", func(r *replica) {
			r.isolated.Store(true)
			r.conditions = []state.Reason{{ID: catalog.NodeEvicted, Message: "beta was removed"}}
		}, "beta was removed", `gitopsd_cluster_condition{reason="node.evicted"} 1`},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newReplica(t)
			s, reader := NewServer(Config{Node: "n1", Backend: r}), NewReader(r, nil, viewer)
			if st, _ := reader.Status(""); len(st.Conditions) > 0 || strings.Contains(scrape(s), c.metric) {
				t.Fatalf("an outage is reported before it happens: %v", st.Conditions)
			}
			c.cause(r)
			st, err := reader.Status("")
			if err != nil || len(st.Conditions) != 1 || !strings.HasPrefix(st.Conditions[0].Message, c.message) {
				t.Errorf("conditions = %v, %v; want %q", st.Conditions, err, c.message)
			}
			if st.NoQuorum != r.isolated.Load() {
				t.Errorf("NoQuorum = %v", st.NoQuorum)
			}
			if !strings.Contains(scrape(s), c.metric) {
				t.Errorf("the metrics lack %s", c.metric)
			}
			st, _ = NewReader(r, nil, Caller{Role: RoleViewer, Stacks: []string{"shop"}}).Status("")
			if len(st.Conditions) != 1 || strings.Contains(st.Conditions[0].Message, "beta") {
				t.Errorf("a scoped caller should see the outage without node names: %v", st.Conditions)
			}
		})
	}
}

func TestWatchersLearnOfALostLeader(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := as(t, NewServer(Config{Backend: r}), viewer).WatchChanges(ctx, func(Change) error {
		if r.isolated.Swap(true) {
			return io.EOF
		}
		return nil
	})
	if !errors.Is(err, io.EOF) {
		t.Errorf("no notification after the leader was lost: %v", err)
	}
}

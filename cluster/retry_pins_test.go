package cluster

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// client returns an admin's client of the node's API.
func (r *rig) client() *api.Client {
	r.t.Helper()
	listener, err := new(net.ListenConfig).Listen(r.t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		r.t.Fatal(err)
	}
	server := api.NewServer(api.Config{Backend: r.Node, Live: r.live})
	var group sync.WaitGroup
	r.t.Cleanup(group.Wait)
	group.Go(func() {
		_ = server.Serve(r.t.Context(), listener, func(net.Conn) api.Caller { return api.Caller{Role: api.RoleAdmin} })
	})
	client := api.NewClientTo("n1", func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", listener.Addr().String())
	})
	r.t.Cleanup(func() { client.Close() })
	return client
}

func TestRetryKeepsThePinOfAnotherStack(t *testing.T) {
	t.Parallel()
	const moved = "shop\n  db db:2 monitor=1ms port=8081:80"
	r := startShop(t, bans(), "  db db:1 monitor=1ms port=8080:80", setup{})
	r.merge("fleet", revision{id: "c1", stacks: moved})
	r.runs("db:2")
	r.outcome(state.Deployed)
	r.allows(api.Operation{Kind: api.OpRollback})
	r.runs("db:1")
	r.outcome(state.Deployed)
	r.merge("fleet", revision{id: "c2", stacks: moved + "\nnew\n  web web:1 monitor=1ms port=8080:80"})
	await := func(want state.OutcomeKind) {
		r.until("new is "+string(want), func(v *state.View) bool {
			r.obey(v)
			return v.Stacks.Ref("new").Value.Outcome.Kind == want
		})
	}
	await(state.Stalled)

	const advice = "`gitopsctl unpin shop`"
	_, err := r.client().Operate(t.Context(), api.Operation{Kind: api.OpRetry, ID: "retry", Stack: "new"})
	if api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), advice) {
		t.Errorf("retry: got %v, want the advice %s", err, advice)
	}
	if why := r.View().Stacks.Ref("new").Value.Outcome.Reason; !strings.Contains(why.Message, advice) {
		t.Errorf("status: got %q, want the advice %s", why.Message, advice)
	}
	if r.View().Stacks.Ref("shop").Value.Pinned == nil {
		t.Fatal("shop is no longer pinned")
	}
	r.allows(api.Operation{Kind: api.OpUnpin})
	await(state.Deployed)
}

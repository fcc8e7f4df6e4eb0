package peer

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

type oneClient struct{ client *api.Client }

func (d oneClient) Client(string) (*api.Client, error) { return d.client, nil }

func TestSessionAvoidsTheConnectionsFromBeforeAReboot(t *testing.T) {
	var used sync.Map // by client address: whether the node has forgotten that connection
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isStale, _ := used.LoadOrStore(r.RemoteAddr, false); isStale.(bool) {
			panic(http.ErrAbortHandler)
		}
		_, _ = io.WriteString(w, "{}")
	}))
	defer server.Close()
	client := api.NewClientTo("b", func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", server.Listener.Addr().String())
	})
	defer client.Close()
	if _, err := client.Version(t.Context()); err != nil {
		t.Fatal(err)
	}
	for connection := range used.Range {
		used.Store(connection, true)
	}
	s := state.New()
	if _, err := s.Try(time.Time{}, []state.Item{{state.Set("shop/web.1.1", state.Task{Node: "b"})}}); err != nil {
		t.Fatal(err)
	}
	set := Set{Dialer: oneClient{client}, Self: "a"}
	remote, err := set.ForTask(t.Context(), s.View(), "shop/web.1.1")
	if err == nil {
		_, err = remote.Operate(t.Context(), api.Operation{}) // like a session, it is not repeated
	}
	if err != nil {
		t.Error(err)
	}
	server.Close()
	if _, err := set.ForTask(t.Context(), s.View(), "shop/web.1.1"); api.KindOf(err) != api.Conflict {
		t.Errorf("got %v, want a refusal, which shows that no command runs", err)
	}
}

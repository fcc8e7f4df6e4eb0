package stores

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// world is a leader whose stack shop reads one path of an HTTP store.
type world struct {
	control.Leader
	t       *testing.T
	mu      sync.Mutex
	state   *state.State
	body    atomic.Value
	service *service
}

var mail = manifest.StoreRead{Stack: "shop", Store: "own", Path: "mail"}

func (w *world) View() *state.View {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.View()
}

func (*world) Now() plan.Now { return plan.Now{Log: time.Now(), Wall: time.Now()} }

func (w *world) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Try(time.Now(), cmd.Items)
}

func (w *world) request() feature.Request {
	return feature.Request{Leader: w, Write: func(ctx context.Context, write feature.Write) (api.Result, error) {
		res, err := w.Propose(ctx, state.Command{Items: write.Items})
		return api.Result{Index: res.Index}, err
	}}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, state: statetest.New()}
	w.body.Store(`{"PASSWORD": "first"}`)
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
		io.WriteString(out, w.body.Load().(string))
	}))
	t.Cleanup(server.Close)
	key, err := seal.NewKey()
	w.must(err)
	w.must(commit(t.Context(), w, state.Set("a", state.Node{Name: "a", Role: state.RoleServer, SealKey: key.Public()})))
	log := slog.New(slog.DiscardHandler)
	w.service = &service{Host: feature.Host{
		State: w, ID: "a", Logger: log, Secrets: sealedvalues.New(w, sealedvalues.Config{ID: "a", Key: key, Logger: log}),
	}}
	_, err = w.service.set(t.Context(), w.request(), api.StoreSpec{StoreSettings: api.StoreSettings{
		Name: "own", Kind: api.StoreHTTP, URL: server.URL, Refresh: manifest.Duration(time.Hour),
		Allow: []api.StoreGrant{{Source: "shop", Path: "mail"}},
	}})
	w.must(err)
	_, err = w.service.Supply(t.Context(), w, "shop", []manifest.StoreRead{mail}, false)
	w.must(err)
	var group sync.WaitGroup
	group.Go(func() { (&keeper{service: w.service, leader: w, store: "own"}).run(t.Context()) })
	t.Cleanup(group.Wait)
	return w
}

// refresh changes the store, refreshes it and checks the values that are stored on return.
func (w *world) refresh(body, want string, drop ...string) error {
	w.t.Helper()
	w.body.Store(body)
	_, err := w.service.refresh(w.t.Context(), w.request(), api.StoreRequest{Name: "own", DropKeys: drop})
	var set manifest.VariableSet
	w.must(w.service.Secrets.OpenJSON(sealedvalues.StoreValuesName("shop", mail), &set))
	if len(set.Variables) != 1 || set.Variables[0].Name+"="+set.Variables[0].Value != want {
		w.t.Errorf("after %s: got %v, want %s", body, set.Variables, want)
	}
	return err
}

func (w *world) hasNotice(id string) bool {
	return slices.ContainsFunc(w.service.notices(w.View(), time.Now()), func(n api.Notice) bool { return n.Reason.ID == id })
}

func TestRefreshWaitsForTheReads(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.refresh(`{"PASSWORD": "second"}`, "PASSWORD=second"))
	if w.refresh("broken", "PASSWORD=second") == nil {
		t.Error("a failed read is a success")
	}
}

func TestMissingKeyKeepsTheLastValues(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	err := w.refresh(`{"PASWORD": "second"}`, "PASSWORD=first", "OTHER")
	if err == nil || !strings.Contains(err.Error(), `"PASSWORD"`) || !w.hasNotice(catalog.SecretStoreRead) {
		t.Errorf("the missing key is not reported: %v", err)
	}
	w.must(w.refresh(`{"PASWORD": "second"}`, "PASWORD=second", "PASSWORD"))
	if w.hasNotice(catalog.SecretStoreRead) {
		t.Error("a dropped key is still reported")
	}
}

func TestPendingRotationIsReported(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	deployed := state.Outcome{Kind: state.Deployed, Release: "good", Started: time.Now()}
	check := func(name string, want bool, change func(*state.Stack)) {
		good := &state.Applied{Release: "good"}
		st := state.Stack{
			Name: "shop", Source: "shop", Applied: good, Stable: good, Outcome: deployed,
			Wanted: state.Wanted{Release: "good", Decision: state.DecisionAccepted},
		}
		change(&st)
		w.must(commit(t.Context(), w, state.Set("shop", st)))
		if w.hasNotice(catalog.SecretStorePending) != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
	block := func(st *state.Stack) { st.Wanted.Decision = state.DecisionBlocked }
	check("blocked without a change", false, block)
	w.must(w.refresh(`{"PASSWORD": "second"}`, "PASSWORD=second"))
	check("blocked", true, block)
	check("the value is not used", false, func(*state.Stack) {})
	check("rolled back", true, func(st *state.Stack) {
		st.Applied, st.History = &state.Applied{Release: "bad"}, []state.Outcome{deployed}
		st.Outcome = state.Outcome{Kind: state.RolledBack, Release: "bad", Started: time.Now()}
	})
}

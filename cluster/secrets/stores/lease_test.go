package stores

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/fixtures/conform/reader"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// leaseWorld is a leader with a Vault that grants leases. Nothing runs by itself.
type leaseWorld struct {
	*world
	keeper *keeper

	vaultMu sync.Mutex
	granted int
	revoked []string
	isDown  bool
}

func (w *leaseWorld) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	w.vaultMu.Lock()
	defer w.vaultMu.Unlock()
	var body struct {
		ID string `json:"lease_id"`
	}
	json.NewDecoder(r.Body).Decode(&body)
	switch {
	case w.isDown:
		out.WriteHeader(http.StatusServiceUnavailable)
	case strings.HasSuffix(r.URL.Path, "/revoke"):
		w.revoked = append(w.revoked, body.ID)
	case strings.HasSuffix(r.URL.Path, "/creds"):
		w.granted++
		fmt.Fprintf(out, `{"lease_id": "lease%d", "lease_duration": 3600, "renewable": true,
			"data": {"USER": "u%[1]d", "PASSWORD": "pass\"word%[1]d"}}`, w.granted)
	default:
		fmt.Fprint(out, `{"data": {"debug": false}}`)
	}
}

func newLeaseWorld(t *testing.T) *leaseWorld {
	t.Parallel()
	w := &leaseWorld{world: &world{t: t, state: statetest.New()}}
	server := httptest.NewServer(w)
	t.Cleanup(server.Close)
	key, err := seal.NewKey()
	w.must(err)
	w.must(commit(t.Context(), w,
		state.Set("a", state.Node{
			Name: "a", Role: state.RoleServer, SealKey: key.Public(), Block: "10.1.0.0/20", CPU: 4e9, Memory: 8 << 30,
		}),
		state.Set("shop", state.Source{Name: "shop", Yes: true})))
	log := slog.New(slog.DiscardHandler)
	w.service = &service{Host: feature.Host{
		State: w, ID: "a", Logger: log, Secrets: sealedvalues.New(w, sealedvalues.Config{ID: "a", Key: key, Logger: log}),
	}}
	w.must(w.service.Secrets.EnsureHashKey(t.Context(), w))
	_, err = w.service.set(t.Context(), w.request(), api.StoreSpec{StoreSettings: api.StoreSettings{
		Name: "vault", Kind: api.StoreVault, URL: server.URL, Refresh: manifest.Duration(time.Hour),
		Allow: []api.StoreGrant{{Source: "shop", Path: "db/*"}},
	}})
	w.must(err)
	w.keeper = &keeper{service: w.service, leader: w, store: "vault"}
	return w
}

// storeAsBeforeFormat7 has a path stored without types and markers, and postpones the conversion until endUpgrade. A
// reference that needs the conversion keeps that form at each read.
func (w *leaseWorld) storeAsBeforeFormat7(path string) {
	read := manifest.StoreRead{Stack: "shop", Store: "vault", Path: path}
	old := reference{StoreRead: read, Source: "shop", Lease: "expired"}
	w.must(commit(w.t.Context(), w, references.Set(sealedvalues.StoreValuesName("shop", read), old)))
	w.service.isUpgraded.Store(true)
}

func (w *leaseWorld) endUpgrade() { w.service.isUpgraded.Store(false) }

const leasedServices = `
services:
  web:
    image: web:VERSION
    environment: {DB_USER: "${USER}", DB_PASSWORD: "${PASSWORD}"}
    configs: [url]
configs:
  url: {content: "postgres://user:${PASSWORD}@db"}
`

// deploy renders and accepts a version of the stack that reads a path, and returns its release.
func (w *leaseWorld) deploy(version, path string) string {
	w.t.Helper()
	root := w.t.TempDir()
	w.must(os.CopyFS(root, fstest.MapFS{
		"shop/compose.yaml": {Data: []byte(strings.Replace(leasedServices, "VERSION", version, 1))},
		"gitops.yaml":       {Data: []byte("stacks: [{name: shop, secretStores: [{store: vault, path: " + path + "}]}]")},
	}))
	ctx := w.t.Context()
	_, err := w.service.Supply(ctx, w, "shop", []manifest.StoreRead{{Stack: "shop", Store: "vault", Path: path}}, false)
	w.must(err)
	values, err := w.service.Secrets.Values(w.View(), "shop")
	w.must(err)
	hash, err := reader.Hashes(root)
	w.must(err)
	b, err := render.Load(ctx, render.Options{
		Readers: []render.Reader{compose.Reader{}}, Root: root, Source: "shop", Values: values, Hash: hash,
	})
	w.must(err)
	if len(b.Stacks) != 1 {
		w.t.Fatal(b.Problems)
	}
	b.Revision = manifest.Revision{Commit: manifest.Hash(version)[:40]}
	b, err = w.service.Secrets.SealBundle(ctx, w, "shop", b)
	w.must(err)
	w.propose(accept.Revision(w.View(), accept.Intake{Source: "shop", Bundle: b, Relation: accept.RelationForward}))
	st, _ := w.View().Stacks.Get("shop")
	return st.Value.Applied.Release
}

func (w *leaseWorld) propose(p plan.Plan) {
	_, err := w.Propose(w.t.Context(), state.Command{Items: p.Items})
	w.must(err)
}

func (w *leaseWorld) specOf(release string) string {
	e, _ := w.View().Releases.Get(release)
	return e.Value.Services["web"]
}

// start records a running task of a release, as the leader does. Tasks from before log format 7 name no credentials.
func (w *leaseWorld) start(id, release string) {
	t := state.Task{ID: id, Stack: "shop", Service: "web", Spec: w.specOf(release), Desired: state.DesiredRun}
	if w.View().HasCredentials() {
		t.Credentials = w.View().Index
	}
	w.must(commit(w.t.Context(), w, state.Set(id, t), state.Set(id, state.Report{Phase: state.PhaseRunning})))
}

func (w *leaseWorld) step() {
	w.t.Helper()
	w.must(w.keeper.step(w.t.Context()))
}

func (w *leaseWorld) rotate() {
	w.t.Helper()
	d, _ := definitions.Get(w.View(), "vault")
	d.Value.Generation++
	w.must(commit(w.t.Context(), w, definitions.Set("vault", d.Value)))
	w.step()
}

// expectValues checks what a new container of a release gets.
func (w *leaseWorld) expectValues(release string, lease int) {
	w.t.Helper()
	v := w.View()
	var got []string
	for _, e := range secretsOf(v, map[string]bool{w.specOf(release): true}) {
		data, err := v.OpenFilled(e.Value, w.service.Secrets.Open)
		w.must(err)
		for _, value := range manifest.DecodeSealedValues(data) {
			got = append(got, value)
		}
		if !bytes.HasPrefix(data, []byte("{")) {
			got = append(got, string(data))
		}
	}
	slices.Sort(got)
	if want := fmt.Sprintf(`[pass"word%d postgres://user:pass"word%[1]d@db u%[1]d]`, lease); fmt.Sprint(got) != want {
		w.t.Errorf("got %s, want %s", got, want)
	}
}

func (w *leaseWorld) expectRevoked(when string, want ...string) {
	w.t.Helper()
	w.step()
	w.vaultMu.Lock()
	defer w.vaultMu.Unlock()
	if !slices.Equal(slices.Sorted(slices.Values(w.revoked)), want) {
		w.t.Errorf("%s: revoked %v, want %v", when, w.revoked, want)
	}
}

func TestRotationChangesNoRelease(t *testing.T) {
	w := newLeaseWorld(t)
	first, second := w.deploy("1", "db/creds"), w.deploy("2", "db/creds")
	w.expectValues(second, 1)
	w.rotate()
	if w.deploy("2", "db/creds") != second {
		t.Error("a new lease changed the release")
	}
	w.expectValues(first, 2)
	w.expectValues(second, 2)
}

func TestLeaseOutlivesItsLastUser(t *testing.T) {
	w := newLeaseWorld(t)
	release := w.deploy("1", "db/creds")
	report := func(id string, r state.Report) { w.must(commit(t.Context(), w, state.Set(id, r))) }
	w.start("shop/web.1.1", release)
	w.start("shop/web.2.2", release)
	w.rotate()
	w.start("shop/web.1.3", release)
	report("shop/web.1.1", state.Report{Phase: state.PhaseStopping})
	report("shop/web.2.2", state.Report{Phase: state.PhaseComplete})
	w.expectRevoked("while a task drains")
	report("shop/web.1.1", state.Report{Phase: state.PhaseGone})
	w.expectRevoked("after it is gone", "lease1")

	w.rotate()
	report("shop/web.1.3", state.Report{Phase: state.PhaseRunning, Credentials: w.View().Index})
	w.expectRevoked("while a task with a rewritten template runs", "lease1")
	if all := w.service.notices(w.View(), time.Now().Add(50*time.Minute)); len(all) > 0 {
		t.Errorf("notices: %v", all)
	}
	report("shop/web.1.3", state.Report{Phase: state.PhaseGone})
	w.expectRevoked("after that is gone", "lease1", "lease2")
}

func TestEarlierReleaseKeepsItsPath(t *testing.T) {
	w := newLeaseWorld(t)
	old := w.deploy("1", "db/old/creds")
	w.start("shop/web.1.1", old)
	w.deploy("2", "db/new/creds")
	w.rotate()
	if spec, _ := w.View().Specs.Get(w.specOf(old)); w.View().CredentialNeedsOf(&spec.Value.Service).Fixed < w.View().Index-1 {
		t.Error("the path of a running version was not rotated")
	}
	w.must(commit(t.Context(), w, state.Set("shop/web.1.1", state.Report{Phase: state.PhaseGone})))
	clear(w.keeper.due)
	w.step()
	w.step()
	if len(w.revoked) != 3 {
		t.Errorf("revoked %v, want all but the new path's current lease", w.revoked)
	}
	st, _ := w.View().Stacks.Get("shop")
	operate.RollBackStack(w.View(), &st.Value, state.Applied{Release: old}, "by hand", time.Now())
	w.must(commit(t.Context(), w, state.Set("shop", st.Value)))
	w.step()
	w.expectValues(old, 5)
}

func TestUpgradeKeepsReleasesAndTasks(t *testing.T) {
	w := newLeaseWorld(t)
	w.storeAsBeforeFormat7("db/creds")
	w.deploy("1", "db/creds")
	w.rotate()
	held := w.deploy("2", "db/creds")
	w.start("shop/web.1.1", held)
	w.rotate()
	current := w.deploy("3", "db/creds")
	w.start("shop/web.2.2", current)
	w.expectRevoked("before the upgrade", "lease1")
	if w.View().HasCredentials() {
		t.Fatal("the earlier format has credential records")
	}

	w.endUpgrade()
	w.expectRevoked("after the upgrade", "lease1")
	if w.deploy("3", "db/creds") != current {
		t.Error("the upgrade changed the release")
	}
	for id, wantsNew := range map[string]bool{"shop/web.1.1": true, "shop/web.2.2": false} {
		task, _ := w.View().Tasks.Get(id)
		spec, _ := w.View().Specs.Get(task.Value.Spec)
		if isStale := task.Value.Credentials < w.View().CredentialNeedsOf(&spec.Value.Service).Fixed; isStale != wantsNew {
			t.Errorf("%s is replaced: %t", id, isStale)
		}
	}
	w.rotate()
	if w.deploy("3", "db/creds") != current {
		t.Error("the first rotation changed the release")
	}
	w.expectValues(held, 4)
	w.expectValues(current, 4)
	w.expectRevoked("while the tasks run", "lease1")
	w.must(commit(t.Context(), w, state.Set("shop/web.1.1", state.Report{Phase: state.PhaseGone})))
	w.expectRevoked("after the older one is gone", "lease1", "lease2")
}

func TestUpgradeMarksTheValuesOfRevokedLeases(t *testing.T) {
	marker := manifest.LeaseMarker("vault:db/creds", "USER")
	u := upgrade{current: manifest.LeasedValues{marker: "u2"}}
	user, other := manifest.Placeholder("", "USER"), manifest.Placeholder("", "OTHER")
	got := u.followLatest(manifest.Canonical(manifest.SealedValues{user: "u1", other: "old"}),
		manifest.Canonical(manifest.SealedValues{user: marker, other: "new"}))
	if values := manifest.DecodeSealedValues(got); values[user] != marker || values[other] != "old" {
		t.Errorf("got %s", got)
	}
	if got := u.followLatest([]byte("user=u1"), []byte("name="+marker)); string(got) != "user=u1" {
		t.Errorf("an earlier file became %s", got)
	}
}

func TestUpgradeAddsNoTypes(t *testing.T) {
	w := newLeaseWorld(t)
	w.storeAsBeforeFormat7("db/flags")
	isTyped := func(path string) bool {
		read := manifest.StoreRead{Stack: "shop", Store: "vault", Path: path}
		_, err := w.service.Supply(t.Context(), w, "shop", []manifest.StoreRead{read}, true)
		w.must(err)
		w.rotate()
		listing, _ := state.VariableListings.Get(w.View(), sealedvalues.StoreValuesName("shop", read))
		return listing.Value.Variables[0].JSON
	}
	before := isTyped("db/flags")
	w.endUpgrade()
	if before || isTyped("db/flags") || !isTyped("db/others") {
		t.Error("only a path that is read after the upgrade has types")
	}
}

func TestFailingStoreIsRetriedWithBackoff(t *testing.T) {
	w := newLeaseWorld(t)
	reads := []manifest.StoreRead{
		{Stack: "blog", Store: "vault", Path: "db/flags"}, {Stack: "shop", Store: "vault", Path: "db/flags"},
	}
	_, err := w.service.Supply(t.Context(), w, "shop", reads, false)
	w.must(err)
	fail := func(isDown bool, times int) (delays []time.Duration) {
		w.vaultMu.Lock()
		w.isDown = isDown
		w.vaultMu.Unlock()
		for range times {
			clear(w.keeper.due)
			w.step()
			delay := time.Until(w.keeper.due[sealedvalues.StoreValuesName("shop", reads[1])])
			delays = append(delays, delay.Round(30*time.Second))
		}
		return delays
	}
	if got := fmt.Sprint(fail(true, 9)); got != "[30s 1m0s 2m0s 4m0s 8m0s 16m0s 32m0s 1h0m0s 1h0m0s]" {
		t.Errorf("delays: %s", got)
	}
	for _, n := range w.service.notices(w.View(), time.Now()) {
		if n.Reason.ID == catalog.SecretStoreRead && !strings.HasPrefix(n.Reason.Message, "stack "+n.Stack+": ") {
			t.Errorf("the notice does not name its stack: %s", n.Reason.Message)
		}
	}
	if got := fmt.Sprint(fail(false, 1), fail(true, 1)); got != "[1h0m0s] [30s]" {
		t.Errorf("delays after a recovery: %s", got)
	}
}

func TestPeriodicTokenOfARole(t *testing.T) {
	const period = 3600
	for name, grant := range map[string]func(increment int) int{
		"periodic": func(int) int { return period },
		"plain":    func(increment int) int { return increment },
		"ending":   func(int) int { return period / 2 },
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var body struct{ Increment int }
			json.NewDecoder(r.Body).Decode(&body)
			fmt.Fprintf(w, `{"data": {"ttl": 60, "creation_ttl": %d, "renewable": true, "role": "r"},
				"auth": {"lease_duration": %d}}`, period, grant(body.Increment))
		}))
		_, err := provider{StoreSettings: api.StoreSettings{Kind: api.StoreVault, URL: server.URL}}.renewToken(t.Context())
		if server.Close(); (err == nil) != (name == "periodic") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOnlyASyncRereadsAFailingPath(t *testing.T) {
	w := newLeaseWorld(t)
	reads := []manifest.StoreRead{{Stack: "shop", Store: "vault", Path: "db/flags"}}
	isRead := func(ctx context.Context, isDown bool) bool {
		w.vaultMu.Lock()
		w.isDown = isDown
		w.vaultMu.Unlock()
		unread, err := w.service.Supply(ctx, w, "shop", reads, false)
		w.must(err)
		return len(unread) == 0
	}
	if poll := sealedvalues.DuringPoll(t.Context()); isRead(poll, true) || isRead(poll, false) || !isRead(t.Context(), false) {
		t.Error("want a poll to leave the path alone, and a sync to read it")
	}
}

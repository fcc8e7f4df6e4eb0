package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A stack that was pushed a moment ago is found by fetching; a source that fails meanwhile holds it up no more than a stack that nobody has.
func TestSyncOfAStackNotKnownYet(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
	r.push("away", revision{id: "c1", stacks: "far\n  web web:1"})
	r.start(setup{sources: []state.Source{{Name: "away"}, {Name: "fleet"}}})
	known := func(stacks ...string) {
		t.Helper()
		r.until("the stacks are known", func(v *state.View) bool {
			for _, s := range stacks {
				if _, ok := v.Stacks.Get(s); !ok {
					return false
				}
			}
			return true
		})
	}
	known("shop", "far")
	r.hub.mu.Lock()
	r.heads["fleet"] = revision{id: "c2", stacks: "shop\n  web web:1\nblog\n  web web:1"} // nobody tells of it
	r.heads["away"] = revision{err: errors.New("no route to host")}
	r.hub.mu.Unlock()

	sync := func(stack string) (api.Result, error) {
		return r.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Stack: stack})
	}
	res, err := sync("blog")
	if err != nil || res.Source != "fleet" || res.Revision.Commit != scenario.Commit("c2") || res.Message == "" {
		t.Errorf("sync blog: %+v, %v", res, err)
	}
	known("blog")
	if _, err := sync("bolg"); api.KindOf(err) != api.NotFound {
		t.Errorf("sync bolg: %v", err)
	}
	if _, err := sync("far"); err == nil || api.KindOf(err) != api.Invalid {
		t.Errorf("sync far, whose source fails: %v", err)
	}
}

// A source whose settings were changed is fetched and verified by the new ones, although its commit stays the same: nothing that was found by the old ones counts.
func TestChangedSourceIsVerifiedAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1", unsigned: true})
	r.start(setup{sources: []state.Source{{Name: "fleet", Verify: "ssh", Signers: "a"}}})
	waits := func(mode string) {
		t.Helper()
		r.until("the source wants a signature of "+mode, func(v *state.View) bool {
			e, _ := v.Sources.Get("fleet")
			return len(e.Value.Waiting) == 1 && e.Value.Waiting[0].ID == catalog.SourceUnsigned && strings.Contains(e.Value.Waiting[0].Message, "("+mode+")")
		})
	}
	waits("ssh")
	r.verify("fleet", "gpg", "b")
	waits("gpg")
	r.verify("fleet", "none", "")
	r.until("shop is accepted", func(v *state.View) bool { _, ok := v.Stacks.Get("shop"); return ok })
	r.verify("fleet", "gpg", "b")
	waits("gpg")
}

// What is fetched while the settings of its source change is not accepted by the old ones. Who had it fetched gets what the new ones say.
func TestSourceChangedWhileItIsFetched(t *testing.T) {
	t.Parallel()
	t.Run("told", func(t *testing.T) {
		changedWhileFetched(t, func(r *rig, next revision) error { r.push("fleet", next); return nil })
	})
	t.Run("synced", func(t *testing.T) {
		changedWhileFetched(t, func(r *rig, next revision) error {
			r.hub.mu.Lock()
			r.heads["fleet"] = next // nobody tells of it
			r.hub.mu.Unlock()
			_, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Source: "fleet"})
			return err
		})
	})
}

func changedWhileFetched(t *testing.T, fetch func(r *rig, next revision) error) {
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
	began, goOn := make(chan struct{}), make(chan struct{})
	begin := sync.OnceFunc(func() { close(began) })
	r.loads = func(src admission.Source) {
		if r.head("fleet").id == "c2" && src.Verify == "" {
			begin()
			<-goOn
		}
	}
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.until("shop is accepted", func(v *state.View) bool { _, ok := v.Stacks.Get("shop"); return ok })
	fetched := make(chan error, 1)
	go func() { fetched <- fetch(r, revision{id: "c2", stacks: "shop\n  web web:2", unsigned: true}) }()
	<-began
	r.verify("fleet", "gpg", "b")
	close(goOn)
	if err := <-fetched; err != nil {
		t.Error(err)
	}
	r.until("the source wants a signature", func(v *state.View) bool {
		e, _ := v.Sources.Get("fleet")
		return len(e.Value.Waiting) == 1 && e.Value.Waiting[0].ID == catalog.SourceUnsigned
	})
	if e, _ := r.View().Sources.Get("fleet"); e.Value.Accepted.Commit != scenario.Commit("c1") || e.Value.Trouble != nil {
		t.Errorf("the source: %+v", e.Value)
	}
}

// A commit that was slow to be taken in, or that was told of late, does not take the place of a newer one that was accepted meanwhile.
func TestOvertakenCommit(t *testing.T) {
	t.Parallel()
	accepted := func(r *rig, id string) {
		t.Helper()
		r.until(id+" is accepted", func(v *state.View) bool {
			e, _ := v.Sources.Get("fleet")
			return e.Value.Accepted.Commit == scenario.Commit(id)
		})
	}
	begin := func(t *testing.T) (*rig, *leader) {
		r := newRig(t)
		r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
		r.start(setup{sources: []state.Source{{Name: "fleet"}}})
		accepted(r, "c1")
		var lead *leader
		if err := r.runInLeaderLoop(t.Context(), func(l *leader) error { lead = l; return nil }); err != nil {
			t.Fatal(err)
		}
		return r, lead
	}
	quietly := func(r *rig, next revision) {
		r.hub.mu.Lock()
		defer r.hub.mu.Unlock()
		r.set("fleet", next)
	}
	sync := func(r *rig) {
		t.Helper()
		if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Source: "fleet"}); err != nil {
			t.Fatal(err)
		}
	}
	told := func(id string) admission.Tip {
		return admission.Tip{Source: "fleet", Revision: manifest.Revision{Ref: "main", Commit: scenario.Commit(id)}}
	}
	still := func(t *testing.T, r *rig, id string) {
		t.Helper()
		if e, _ := r.View().Sources.Get("fleet"); e.Value.Accepted.Commit != scenario.Commit(id) || e.Value.Seen != e.Value.Accepted || e.Value.Waiting != nil || e.Value.Trouble != nil {
			t.Errorf("the source is at %s, saw %s, waits for %v", e.Value.Accepted, e.Value.Seen, e.Value.Waiting)
		}
	}
	t.Run("while it is taken in", func(t *testing.T) {
		r, lead := begin(t)
		began, goOn := make(chan struct{}), make(chan struct{})
		r.loads = func(admission.Source) {
			if r.head("fleet").id == "c2" {
				close(began)
				<-goOn
			}
		}
		quietly(r, revision{id: "c2", stacks: "shop\n  web broken:2"})
		done := make(chan error, 1)
		go func() { done <- lead.admission.HandleTip(t.Context(), told("c2")) }()
		<-began
		quietly(r, revision{id: "c3", stacks: "shop\n  web web:1"})
		sync(r)
		still(t, r, "c3")
		close(goOn)
		<-done
		still(t, r, "c3")
	})
	for name, forced := range map[string]bool{"before it is told of": false, "by a force push before it is told of": true} {
		t.Run(name, func(t *testing.T) {
			r, lead := begin(t)
			quietly(r, revision{id: "c2", stacks: "shop\n  web web:2", forced: forced})
			sync(r)
			_ = lead.admission.HandleTip(t.Context(), told("c1"))
			still(t, r, "c2")
		})
	}
	t.Run("by one that waits", func(t *testing.T) {
		r, lead := begin(t)
		quietly(r, revision{id: "c2", stacks: "shop\n  web broken:2"})
		quietly(r, revision{id: "c3", stacks: "shop\n  web web:3", unsigned: true})
		r.verify("fleet", "gpg", "b")
		waits := func(v *state.View) bool {
			e, _ := v.Sources.Get("fleet")
			return e.Value.Seen.Commit == scenario.Commit("c3") && len(e.Value.Waiting) == 1
		}
		r.until("c3 waits", waits)
		_ = lead.admission.HandleTip(t.Context(), told("c2"))
		if !waits(r.View()) {
			t.Error("c2 was accepted, which c3 is to replace")
		}
	})
}

// verify changes which signatures a source wants.
func (r *rig) verify(source, mode, signers string) {
	r.t.Helper()
	spec := api.SourceSpec{Name: source, URL: "/srv/" + source, Verify: mode, Signers: signers, Yes: true}
	if _, err := r.Operate(r.t.Context(), api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &spec}); err != nil {
		r.t.Fatal(err)
	}
}

// A source that could never be followed is refused before anything of it is written down, and one that is followed already stays as it is.
func TestSourceThatCanNotWork(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.until("fleet is followed", func(v *state.View) bool { _, ok := v.Sources.Get("fleet"); return ok })
	was := r.View()
	for _, bad := range []api.SourceSpec{
		{Name: "new", URL: "::bad::", Token: "t0k3n"},
		{Name: "fleet", URL: "::bad::"},
		{Name: "new", URL: "/srv/new", Interval: manifest.Duration(time.Millisecond)},
	} {
		op := api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &bad}
		if _, err := r.Operate(t.Context(), op); api.KindOf(err) != api.Invalid {
			t.Errorf("%s at %s: %v", bad.Name, bad.URL, err)
		}
	}
	e, _ := r.View().Sources.Get("fleet")
	if r.View().Sources.Len() != 1 || e.Value.URL != "/srv/fleet" || r.View().Secrets.Len() != was.Secrets.Len() {
		t.Errorf("a refused source left something: %+v", e.Value)
	}
	away := api.SourceSpec{Name: "away", URL: "/srv/away"}
	r.push("away", revision{err: errors.New("no route to host")})
	if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &away}); err != nil {
		t.Errorf("a source that is not reachable now: %v", err)
	}
}

// The credentials of a source change together with it, or not at all: a new token is never sent to the old URL, nor one that was refused to the source that works.
func TestCredentialsChangeWithTheirSource(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start(setup{})
	r.leads()
	add := func(spec api.SourceSpec) error {
		spec.Name = "rules"
		_, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &spec})
		return err
	}
	token := func() (string, uint64) {
		t.Helper()
		e, ok := r.View().Secrets.Get(".source/rules")
		if !ok {
			return "", 0
		}
		var c admission.Credentials
		if err := r.secrets.OpenJSON(".source/rules", &c); err != nil {
			t.Fatal(err)
		}
		return c.Token, e.Version
	}
	for _, url := range []string{"/srv/old", "/srv/new"} {
		if err := add(api.SourceSpec{URL: url, Token: url, Policy: true}); err != nil {
			t.Fatal(err)
		}
		e, _ := r.View().Sources.Get("rules")
		if have, at := token(); have != url || e.Value.URL != url || at != e.Version {
			t.Errorf("%s of entry %d has the token of %s of entry %d", e.Value.URL, e.Version, have, at)
		}
	}
	if err := add(api.SourceSpec{URL: "/srv/stacks", Token: "other"}); api.KindOf(err) != api.Conflict {
		t.Errorf("stacks in the place of policy: %v", err)
	}
	if have, _ := token(); have != "/srv/new" {
		t.Errorf("what was refused left the token %q", have)
	}
	if err := add(api.SourceSpec{URL: "/srv/open", Policy: true}); err != nil {
		t.Fatal(err)
	}
	if have, _ := token(); have != "" {
		t.Errorf("a source without credentials left the token %q", have)
	}
}

// noticed is a context that tells when somebody begins to wait for its end.
type noticed struct {
	context.Context
	waits func()
}

func (n noticed) Done() <-chan struct{} {
	n.waits()
	return n.Context.Done()
}

// A secret may be the very first thing that a new cluster is told: it waits for the key that the leader makes first.
func TestSecretBeforeTheHashKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	leads, begin := make(chan struct{}), make(chan struct{})
	leading := sync.OnceFunc(func() { close(leads) })
	r.lead = func(ctx context.Context, term uint64) error {
		leading()
		select {
		case <-begin:
		case <-ctx.Done():
		}
		return r.leadTerm(ctx, term)
	}
	r.start(setup{})
	<-leads
	waits, done := make(chan struct{}), make(chan error, 1)
	ctx := noticed{t.Context(), sync.OnceFunc(func() { close(waits) })}
	go func() {
		secret := api.SecretValue{Name: "db", Value: []byte("v")}
		_, err := r.Operate(ctx, api.Operation{Kind: api.OpSecretSet, ID: api.NewRequestID(), Secret: &secret})
		done <- err
	}()
	select {
	case <-waits:
	case err := <-done:
		t.Fatalf("it does not wait: %v", err)
	}
	close(begin)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if e, ok := r.View().Secrets.Get("db"); !ok || e.Value.Ref == "" {
		t.Errorf("the secret is not set: %+v", e.Value)
	}
}

// smallDisk puts the log on a disk that fill fills, until a write failed.
func smallDisk(t *testing.T, r *rig) (fill func()) {
	logs := filepath.Join(r.dir, "log")
	if err := os.Mkdir(logs, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", logs, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("needs root for a small tmpfs: %v", err)
	}
	t.Cleanup(func() {
		r.stop()
		unmount := func() error {
			runtime.GC() // raft leaves a snapshot's file to its finalizer if the disk is too full to flush it
			return syscall.Unmount(logs, 0)
		}
		if err := wait.Retry(10*time.Second, unmount); err != nil {
			t.Errorf("unmount: %v", err)
		}
	})
	return func() {
		ballast, err := os.Create(filepath.Join(logs, "ballast"))
		if err != nil {
			t.Error(err)
			return
		}
		for err == nil {
			_, err = ballast.Write(make([]byte, 4096))
		}
		ballast.Close()
		for n := 0; r.cfg.Store.Fault() == nil; n++ {
			if n > 5000 {
				t.Error("the disk is not full")
				return
			}
			_, _ = r.propose(t.Context(), state.Command{Actor: "test", Items: []state.Item{{state.Set(fmt.Sprint(n), state.Event{Kind: "tick"})}}})
		}
	}
}

// With a full disk the node leads for moments only. Who asks something of it between two elections is told of the disk, and not to try again in a moment.
func TestFullDiskBetweenElections(t *testing.T) {
	r := newRig(t)
	fill := smallDisk(t, r)
	r.start(setup{})
	r.leads()
	fill()
	for deadline := time.Now().Add(30 * time.Second); ; {
		if _, leads := r.cfg.Store.Leading(); leads {
			if time.Now().After(deadline) {
				t.Fatal("it leads on")
			}
			runtime.Gosched()
			continue
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err := r.Operate(ctx, api.Operation{Kind: api.OpSuspend, ID: api.NewRequestID(), Stack: "shop"})
		cancel()
		if errors.Is(err, store.ErrStorage) && strings.Contains(err.Error(), "free space") {
			break
		}
		if _, leads := r.cfg.Store.Leading(); !leads || err == nil || strings.Contains(err.Error(), "try again in a moment") || time.Now().After(deadline) {
			t.Fatalf("on a full disk: %v", err)
		}
	}
}

// The disk gets full while a commit is taken in. Nothing is wrong with the commit: in a cluster another node takes it in, when the same is asked again.
func TestFullDiskDuringSync(t *testing.T) {
	r := newRig(t)
	fill := sync.OnceFunc(smallDisk(t, r))
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.until("shop is there", func(v *state.View) bool { _, ok := v.Stacks.Get("shop"); return ok })
	r.hub.loads = func(admission.Source) { fill() }
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:2"})
	_, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Source: "fleet"})
	if !errors.Is(err, store.ErrStorage) || api.KindOf(err) == api.Invalid {
		t.Errorf("kind %d: %v", api.KindOf(err), err)
	}
}

// A stack that is pinned and suspended follows Git again when both are over, and not before.
func TestPinnedAndSuspended(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.until("shop is there", func(v *state.View) bool { _, ok := v.Stacks.Get("shop"); return ok })
	for _, step := range []struct {
		kind api.OperationKind
		want string
	}{
		{api.OpSuspend, "new commits are not applied"},
		{api.OpUnpin, "is still not syncing from Git: suspended"},
		{api.OpResume, "shop syncs from Git again"},
		{api.OpSuspend, "new commits are not applied"},
		{api.OpResume, "is still not syncing from Git: rolled back"},
		{api.OpUnpin, "shop syncs from Git again"},
		{api.OpSuspend, "new commits are not applied"},
		{api.OpResume, "is still not syncing from Git: rolled back"},
		{api.OpRetry, "shop syncs from Git again"},
	} {
		if step.kind == api.OpSuspend {
			e, _ := r.View().Stacks.Get("shop")
			e.Value.Pinned = &state.Reason{ID: catalog.RolloutRolledback, Message: "rolled back"}
			r.put(state.Set("shop", e.Value))
		}
		res, err := r.Operate(t.Context(), api.Operation{Kind: step.kind, ID: api.NewRequestID(), Actor: "ann", Stack: "shop"})
		if err != nil || !strings.Contains(res.Message, step.want) {
			t.Errorf("%s: %q, %v; want %q", step.kind, res.Message, err, step.want)
		}
	}
}

// awaitShop waits until a commit of the stack shop is Deployed.
func (r *rig) awaitShop(commit string) {
	r.t.Helper()
	r.until(commit+" is Deployed", func(v *state.View) bool {
		r.obey(v)
		e, _ := v.Stacks.Get("shop")
		return e.Value.Outcome.Kind == state.Deployed && strings.HasPrefix(e.Value.Outcome.Revision.Commit, commit)
	})
}

func TestRollbackPassesTheGuardsOfACommit(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  db db:1 volume=data replicas=2 monitor=1ms"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.awaitShop("c1")
	r.push("fleet", revision{id: "c2", stacks: "shop\n  db db:1 volume=data monitor=1ms"})
	r.awaitShop("c2")
	op := api.Operation{Kind: api.OpRollback, ID: "1", Actor: "ann", Stack: "shop"}
	if _, err := r.Operate(t.Context(), op); api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "several replicas") {
		t.Fatalf("a rollback to a second writer: %v", err)
	}
	op.ID = "2"
	op.Force = true
	if _, err := r.Operate(t.Context(), op); err != nil {
		t.Fatal(err)
	}
	r.awaitShop("c1")
}

// A second rollback that names no revision would go to the release that the first one left: it changes nothing. The first one may be sent again.
func TestRollbackOfARollback(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.awaitShop("c1")
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:2 monitor=1ms"})
	r.awaitShop("c2")
	back := func(id, revision string) (api.Result, error) {
		return r.Operate(t.Context(), api.Operation{Kind: api.OpRollback, ID: id, Actor: "ann", Stack: "shop", Revision: revision})
	}
	if _, err := back("1", ""); err != nil {
		t.Fatal(err)
	}
	r.awaitShop("c1")
	if res, err := back("2", ""); err != nil || !strings.HasSuffix(res.Message, "pinned to main@sha1:c1000000") {
		t.Errorf("a second rollback: %+v, %v", res, err)
	}
	again := api.Operation{Kind: api.OpRollback, ID: "1", Actor: "ann", Stack: "shop"}
	if res, err := back("1", ""); err != nil || !res.Again {
		t.Errorf("the first one, sent again: %+v, %v", res, err)
	}
	if res, err := r.dispatch(t.Context(), again, r.handlerFor(again.Kind)); err != nil || !res.Again {
		t.Errorf("the first one, sent again before it was done: %+v, %v", res, err)
	}
	if _, err := back("3", "c2"); err != nil {
		t.Errorf("a revision that is named: %v", err)
	}
}

// A person's word on a rollout is refused where there is none, and for services that are not there.
func TestPromoteAndAbort(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 replicas=2"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	say := func(kind api.OperationKind, service string) error {
		_, err := r.Operate(t.Context(), api.Operation{Kind: kind, ID: api.NewRequestID(), Actor: "ann", Stack: "shop", Service: service})
		return err
	}
	r.until("shop is there", func(v *state.View) bool { _, ok := v.Services.Get("shop/web"); return ok })
	for _, kind := range []api.OperationKind{api.OpPromote, api.OpAbort, api.OpRetry} {
		if err := say(kind, "web"); kind == api.OpRetry && err != nil || kind != api.OpRetry && api.KindOf(err) != api.Conflict {
			t.Errorf("%s without a rollout: %v", kind, err)
		}
		if err := say(kind, "wbe"); api.KindOf(err) != api.NotFound {
			t.Errorf("%s of a service that is not there: %v", kind, err)
		}
	}
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:2 replicas=2"})
	r.until("its next version is under way", func(v *state.View) bool {
		e, _ := v.Services.Get("shop/web")
		return strings.HasPrefix(e.Value.Revision.Commit, "c2")
	})
	if err := say(api.OpPause, "web"); err != nil {
		t.Errorf("pause: %v", err)
	}
	if err := say(api.OpPause, "web"); api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "already paused") {
		t.Errorf("pause what is paused: %v", err)
	}
}

// TestJobsOfPeopleAndSchedules: a tick makes a run where the node reads schedules, and a person's word makes one that carries the id of the operation.
func TestJobsOfPeopleAndSchedules(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1\n  backup done:1 schedule=0_3_*_*_*\n  report done:1 schedule=0_3_*_*_* suspended"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	made := func(v *state.View, service string) state.Task {
		for _, e := range v.TasksOf(state.ServiceKey("shop", service)) {
			return e.Value
		}
		return state.Task{}
	}
	r.until("the schedule is read", func(v *state.View) bool {
		e, _ := v.Services.Get("shop/backup")
		return e.Value.Ticks != nil && !e.Value.Ticks.Next.IsZero()
	})
	say := func(kind api.OperationKind, id, service string) error {
		_, err := r.Operate(t.Context(), api.Operation{Kind: kind, ID: id, Actor: "ann", Stack: "shop", Service: service})
		return err
	}
	if err := say(api.OpJobRun, "by-ann", "report"); err != nil {
		t.Fatal(err)
	}
	r.until("the person's run is made", func(v *state.View) bool { return made(v, "report").Request == "by-ann" })
	if err := say(api.OpJobRun, "2", "web"); api.KindOf(err) != api.Conflict {
		t.Errorf("a run of what runs all the time: %v", err)
	}
	if err := say(api.OpRestart, "3", "report"); api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "gitopsctl job run shop/report") {
		t.Errorf("a restart of a job: %v", err)
	}
	e, _ := r.View().Services.Get("shop/backup")
	r.at(e.Value.Ticks.Next.Format(time.RFC3339))
	if err := say(api.OpRestart, "4", ""); err != nil { // the leader looks at the clock within a minute, and when something changed
		t.Fatal(err)
	}
	r.until("the tick makes a run", func(v *state.View) bool { return made(v, "backup").Tick.Equal(e.Value.Ticks.Next) })
	if n, _ := r.View().Services.Get("shop/report"); n.Value.Restart > 0 {
		t.Error("the restart of the stack restarted a job")
	}
}

// A source that is added again as it is, now with --yes, goes on: nobody else would look at it before the next commit.
func TestSourceAddedAgainAsItIs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.start(setup{})
	add := func(yes bool) {
		t.Helper()
		spec := api.SourceSpec{Name: "fleet", URL: "/srv/fleet", Yes: yes}
		if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &spec}); err != nil {
			t.Fatal(err)
		}
	}
	add(false)
	r.until("the first revision waits", func(v *state.View) bool { e, _ := v.Sources.Get("fleet"); return len(e.Value.Waiting) > 0 })
	add(true)
	r.status("shop", status.Synced, "")
}

// All tasks of a stack that does not follow Git keep the same value of a secret, also those that start again.
func TestSecretOfAStackThatIsPinned(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start(setup{})
	set := func(value string) {
		t.Helper()
		secret := api.SecretValue{Name: "db", Value: []byte(value)}
		if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSecretSet, ID: api.NewRequestID(), Secret: &secret}); err != nil {
			t.Fatal(err)
		}
	}
	set("old")
	old, _ := r.View().Secrets.Get("db")
	use := manifest.SecretUse{Secret: "db", Ref: old.Value.Ref}
	r.put(state.Set("r1", state.Release{Stack: manifest.Stack{Name: "shop", Secrets: []manifest.Secret{{Name: "db", Ref: use.Ref, External: true}}}}))
	gets := func(want string) {
		t.Helper()
		_, e, _ := r.View().SecretOf(use)
		if value, err := r.secrets.Open(e.Value); err != nil || string(value) != want {
			t.Errorf("a task gets %q, %v; want %q", value, err, want)
		}
	}
	set("new") // nobody uses it yet
	gets("old")
	r.put(state.Set("shop", state.Stack{Name: "shop", Applied: &state.Applied{Release: "r1"}}))
	set("untried") // a stack that only waits, as for an approval, deploys it later and may have to go back
	gets("old")
	r.put(state.Set("shop", state.Stack{Name: "shop", Pinned: &state.Reason{ID: "pinned"}, Applied: &state.Applied{Release: "r1"}}))
	set("newest")
	gets("old")
}

// While a repository does not answer, the leader's loop goes on: a word of a person about a revision that waits asks the repository nothing again.
func TestLoopWhileARepositoryIsSilent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var silent atomic.Bool
	r.relates = func(ctx context.Context) error {
		if silent.Load() {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.until("shop is accepted", func(v *state.View) bool { _, ok := v.Stacks.Get("shop"); return ok })
	r.verify("fleet", "gpg", "b")
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:2", unsigned: true})
	r.until("the newest revision waits", func(v *state.View) bool {
		e, _ := v.Sources.Get("fleet")
		return e.Value.Seen.Commit == scenario.Commit("c2") && len(e.Value.Waiting) == 1
	})
	silent.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	op := api.Operation{Kind: api.OpSecretSet, ID: "1", Secret: &api.SecretValue{Name: "db", Value: []byte("v")}}
	if _, err := r.Operate(ctx, op); err != nil {
		t.Errorf("a secret is set while the repository is silent: %v", err)
	}
	if err := r.runInLeaderLoop(ctx, func(*leader) error { return nil }); err != nil {
		t.Errorf("the loop hangs: %v", err)
	}
}

func TestEveryOperationHasAHandler(t *testing.T) {
	t.Parallel()
	kinds := append(api.OperationKinds(), api.SetSource.Kind) // features handle the other actions
	r := newRig(t)
	r.start(setup{})
	count := map[api.OperationKind]int{}
	for _, f := range r.features {
		for _, o := range f.Operations {
			count[o.Kind]++
		}
	}
	for _, kind := range kinds {
		if count[kind] != 1 {
			t.Errorf("%s has %d handlers, want 1", kind, count[kind])
		}
	}
}

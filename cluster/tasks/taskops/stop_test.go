package taskops

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// testLeader has only a view.
type testLeader struct {
	control.Leader
	state *state.State
}

func (l testLeader) View() *state.View { return l.state.View() }

func TestStartReleasesUnreadableHolds(t *testing.T) {
	leader := testLeader{state: state.New()}
	commit := func(_ context.Context, _ string, changes ...state.Change) (api.Result, error) {
		res, err := leader.state.Try(time.Time{}, []state.Item{changes})
		if len(res.Refused) > 0 {
			t.Errorf("the changes conflict: %+v", changes)
		}
		return api.Result{}, err
	}
	request := func(service string) feature.Request {
		return feature.Request{Operation: api.Operation{Stack: "shop", Service: service}, Leader: leader, Write: writeWith(commit)}
	}
	unreadable := func(name string) state.Change {
		return state.Set(state.Holds.Key(name), state.Record{Data: []byte(`{"targets":7}`)})
	}
	backup := state.Hold{Targets: []state.HoldTarget{{Service: "db"}}}
	commit(t.Context(), "", state.Set("shop", state.Stack{Name: "shop"}), state.Set("shop/web", state.Service{}),
		unreadable(HoldName("shop")), unreadable("shop/restore"), unreadable(DockerHoldPrefix("shop")+"web.1.1"),
		state.Holds.Set("shop/backup", backup))

	if _, err := stop(t.Context(), request("web"), struct{}{}); api.KindOf(err) != api.Conflict {
		t.Errorf("stopping one service: %v", err)
	}
	if _, err := start(t.Context(), request("web"), struct{}{}); api.KindOf(err) != api.Conflict {
		t.Errorf("starting one service: %v", err)
	}
	if holds := deployment.HoldsOn(leader.View(), "shop", "web"); len(holds) != 3 {
		t.Errorf("web has the holds %+v", holds)
	}

	if _, err := start(t.Context(), request(""), struct{}{}); err != nil {
		t.Fatal(err)
	}
	web, db := deployment.HoldsOn(leader.View(), "shop", "web"), deployment.HoldsOn(leader.View(), "shop", "db")
	if len(web) != 0 || len(db) != 1 {
		t.Errorf("after the start, web has the holds %+v and db %+v", web, db)
	}
}

func TestStartRefusesWhileAVolumeOperationIsUnreadable(t *testing.T) {
	leader := testLeader{state: state.New()}
	commit := func(_ context.Context, _ string, changes ...state.Change) (api.Result, error) {
		_, err := leader.state.Try(time.Time{}, []state.Item{changes})
		return api.Result{}, err
	}
	request := feature.Request{Operation: api.Operation{Stack: "shop"}, Leader: leader, Write: writeWith(commit)}
	commit(t.Context(), "", state.Set("shop", state.Stack{Name: "shop"}),
		state.Set(state.Holds.Key("shop/volume-1"), state.Record{Data: []byte(`{"targets":7}`)}),
		state.Set(volumes.Operations.Key("1"), state.Record{Data: []byte(`{"phase":7}`)}))

	_, err := start(t.Context(), request, struct{}{})
	if holds := deployment.HoldsOn(leader.View(), "shop", "db"); api.KindOf(err) != api.Conflict || len(holds) != 1 {
		t.Fatalf("got %v and the holds %+v, want a conflict and the hold", err, holds)
	}
	request.Force = true
	_, err = start(t.Context(), request, struct{}{})
	if holds := deployment.HoldsOn(leader.View(), "shop", "db"); err != nil || len(holds) > 0 {
		t.Errorf("with force, got %v and the holds %+v", err, holds)
	}
}

func TestStartSaysWhatStillHoldsAService(t *testing.T) {
	leader := testLeader{state: state.New()}
	commit := func(_ context.Context, message string, changes ...state.Change) (api.Result, error) {
		_, err := leader.state.Try(time.Time{}, []state.Item{changes})
		return api.Result{Message: message}, err
	}
	restore := state.Hold{Reason: state.Reason{Message: "stopped for a restore"}, Targets: []state.HoldTarget{{Service: "db"}}}
	commit(t.Context(), "", state.Set("shop", state.Stack{Name: "shop"}), state.Set("shop/web", state.Service{}),
		state.Set("shop/db", state.Service{}), state.Holds.Set(HoldName("shop"), state.Hold{}), state.Holds.Set("shop/restore", restore))
	for _, step := range [][2]string{
		{"web", "started shop/web"},
		{"web", "shop/web is not stopped"},
		{"", "ended the stop of shop, but shop/db is still held: stopped for a restore"},
		{"db", "shop/db is still held: stopped for a restore"},
	} {
		request := feature.Request{Operation: api.Operation{Stack: "shop", Service: step[0]}, Leader: leader, Write: writeWith(commit)}
		if res, err := start(t.Context(), request, struct{}{}); err != nil || res.Message != step[1] {
			t.Errorf("start %q: got %q, %v; want %q", step[0], res.Message, err, step[1])
		}
	}
}

func writeWith(
	commit func(context.Context, string, ...state.Change) (api.Result, error),
) func(context.Context, feature.Write) (api.Result, error) {
	return func(ctx context.Context, w feature.Write) (api.Result, error) {
		return commit(ctx, w.Message, w.Items[0]...)
	}
}

func TestStartSaysThatAnotherServiceHasTheData(t *testing.T) {
	db := manifest.Service{Name: "db", Replicas: 1, Containers: []manifest.Container{{
		Name: "db", Image: "db:1", Mounts: []manifest.Mount{{Kind: manifest.MountBind, Source: "/srv/db", Target: "/data"}},
	}}}
	for desired, want := range map[state.Desired]string{
		state.DesiredStop: "started shop/db",
		state.DesiredRun:  "ended the stop of shop/db, but shop/db cannot start on n1: store/db now uses the data mounted at /data",
	} {
		leader := testLeader{state: state.New()}
		commit := func(_ context.Context, message string, changes ...state.Change) (api.Result, error) {
			_, err := leader.state.Try(time.Time{}, []state.Item{changes})
			return api.Result{Message: message}, err
		}
		commit(t.Context(), "", state.Set("n1", state.Node{Name: "n1"}), state.Set("db", state.Spec{Service: db}),
			state.Set("r1", state.Release{Services: map[string]string{"db": "db"}}),
			state.Set("shop", state.Stack{Name: "shop", Unlisted: true, Applied: &state.Applied{Release: "r1"}}),
			state.Set("shop/db", state.Service{Target: "db"}), state.Holds.Set(HoldName("shop"), state.Hold{}),
			state.Set("store/db.1.1", state.Task{ID: "store/db.1.1", Stack: "store", Service: "db", Spec: "db", Node: "n1", Desired: desired}))
		request := feature.Request{Operation: api.Operation{Stack: "shop", Service: "db"}, Leader: leader, Write: writeWith(commit)}
		if res, err := start(t.Context(), request, struct{}{}); err != nil || !strings.HasPrefix(res.Message, want) {
			t.Errorf("got %q, %v; want %q", res.Message, err, want)
		}
	}
}

func TestAStackThatIsStoppedBeforeItsCommitAwaitsAdoption(t *testing.T) {
	leader := testLeader{state: state.New()}
	commit := func(_ context.Context, _ string, changes ...state.Change) (api.Result, error) {
		_, err := leader.state.Try(time.Time{}, []state.Item{changes})
		return api.Result{}, err
	}
	running := state.Set("running", state.Stack{Name: "running"})
	entry, err := state.Encode(state.Command{Format: state.Format, Items: []state.Item{{running}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := leader.state.Apply(1, 1, entry); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		stack, reason string
		want          bool
	}{{"new", "", true}, {"running", "", false}, {"later", "until the launch", false}} {
		op := api.Operation{Stack: c.stack, Reason: c.reason, Force: true}
		r := feature.Request{Operation: op, Leader: leader, Write: writeWith(commit)}
		if _, err := stop(t.Context(), r, struct{}{}); err != nil {
			t.Fatal(err)
		}
		if got := leader.View().AwaitsAdoption(c.stack); got != c.want {
			t.Errorf("%s awaits adoption: %v, want %v", c.stack, got, c.want)
		}
	}
}

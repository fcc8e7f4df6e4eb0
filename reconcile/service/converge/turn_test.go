package converge_test

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	startSeconds    = 20
	deadlineSeconds = 100
	never           = -1
)

// replica is one task of a service, alone on its node. Its template changes at second 0.
type replica struct {
	converge.Assignment
	memory    converge.Memory
	restarted int  // the second of its stop, or never
	isBroken  bool // it does not become ready again
	isUnready bool // before its restart
	isOld     bool // its node runs release 0.9.0
	silentAt  int  // the second from which its node sends nothing, if positive; it is lost 30 seconds later
}

// fleet plays the restarts of three replicas. A report reaches the other nodes a second later.
type fleet struct {
	replicas     [3]replica
	isLeaderless func(second int) bool
	hasNoCheck   bool // a task is ready before it listens
	log          *state.State
}

func (f *fleet) play(t *testing.T) (restarts []int) {
	t.Helper()
	f.log = statetest.New()
	spec := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web"}}}
	spec.Update.Deadline = manifest.Duration(deadlineSeconds * time.Second)
	for i := range f.replicas {
		r := &f.replicas[i]
		id := state.TaskID("shop", "web", i+1, 1)
		r.Task = state.Task{ID: id, Stack: "shop", Service: "web", Slot: i + 1, Gen: 1, Node: id, Desired: state.DesiredRun}
		r.Spec = spec
		r.restarted = never
		r.Last = state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Attempt: 1}
		r.memory.Stale = 1
	}
	for second := range 5 * deadlineSeconds {
		now := time.Unix(int64(1000+second), 0)
		hasLeader := f.isLeaderless == nil || !f.isLeaderless(second)
		if hasLeader || second == 0 {
			f.publish(t, second, now)
		}
		for i := range f.replicas {
			if r := &f.replicas[i]; r.silentAt == 0 || second < r.silentAt {
				f.step(r, hasLeader, second, now)
			}
		}
	}
	for i := range f.replicas {
		restarts = append(restarts, f.replicas[i].restarted)
	}
	return restarts
}

func (f *fleet) publish(t *testing.T, second int, now time.Time) {
	t.Helper()
	var item state.Item
	for i := range f.replicas {
		r := &f.replicas[i]
		node := state.Node{Unheard: r.silentAt > 0 && second >= r.silentAt}
		if node.Unheard && second >= r.silentAt+30 {
			node.Gone = &state.Gone{}
		}
		item = append(item, state.Set(r.Node, node), state.Set(r.ID, r.Task))
		if logged, _ := f.log.View().Reports.Get(r.ID); manifest.Hash(logged.Value) != manifest.Hash(r.Last) {
			item = append(item, state.Set(r.ID, r.Last))
		}
	}
	if _, err := f.log.Try(now, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
}

func (f *fleet) step(r *replica, hasLeader bool, second int, now time.Time) {
	v := f.log.View()
	container := converge.Container{ID: "c", Task: r.ID, Name: "web", Attempt: 1, Phase: converge.Running}
	isUp := !r.isUnready
	if r.restarted != never {
		container.Attempt = 2
		isUp = !r.isBroken && second >= r.restarted+startSeconds
	}
	r.memory.Health = state.HealthStarting
	if isUp || f.hasNoCheck {
		r.memory.Health = state.HealthHealthy
	}
	report := func(t state.Task) state.Report { return v.Reports.Ref(t.ID).Value }
	r.memory.ScheduleRestart(v, &r.Assignment, report, hasLeader && !r.isOld, now)
	out := converge.Next(converge.Input{
		Node: r.Node, Assigned: []converge.Assignment{r.Assignment}, Containers: []converge.Container{container},
		Memory: map[string]converge.Memory{r.ID: r.memory}, Settled: true, Now: now,
	})
	last := out.Reports[r.ID]
	if isUp {
		last.Sockets = &state.Sockets{Open: []string{"80/tcp"}}
	}
	if r.isOld && last.Ready() {
		last.Reason = state.Reason{}
	}
	r.Last = last
	if slices.ContainsFunc(out.Actions, func(a converge.Action) bool { return a.Verb == converge.Stop }) {
		r.restarted = second
	}
}

func TestPaceOfRestartsForATemplate(t *testing.T) {
	breakAll := func(f *fleet) {
		for i := range f.replicas {
			f.replicas[i].isBroken = true
		}
	}
	for name, c := range map[string]struct {
		prepare func(*fleet)
		want    []int // the second of each slot's restart
	}{
		"good change":             {func(*fleet) {}, []int{0, 21, 42}},
		"without a health check":  {func(f *fleet) { f.hasNoCheck = true }, []int{0, 21, 42}},
		"broken change":           {breakAll, []int{0, 101, 202}},
		"an unready task":         {func(f *fleet) { f.replicas[2].isUnready = true }, []int{0, 21, 0}},
		"restarting task is lost": {func(f *fleet) { f.replicas[0].silentAt = 10 }, []int{0, 40, 61}},
		"waiting task is lost":    {func(f *fleet) { f.replicas[1].silentAt = 10 }, []int{0, never, 40}},
		"an older node":           {func(f *fleet) { f.replicas[1].isOld = true }, []int{0, 5, 26}},
		"no leader":               {func(f *fleet) { f.isLeaderless = func(int) bool { return true } }, []int{0, 5, 10}},
		"leader lost halfway":     {func(f *fleet) { f.isLeaderless = func(s int) bool { return s >= 15 } }, []int{0, 20, 25}},
	} {
		t.Run(name, func(t *testing.T) {
			var f fleet
			c.prepare(&f)
			if got := f.play(t); !slices.Equal(got, c.want) {
				t.Errorf("the slots restart at the seconds %v, want %v", got, c.want)
			}
		})
	}
}

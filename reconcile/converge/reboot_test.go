package converge_test

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func assignedOnNetwork(name string) converge.Assignment {
	a := converge.Assignment{Task: state.Task{ID: name, Desired: state.DesiredRun}}
	a.Spec.Containers = []manifest.Container{{Name: name, Mounts: []manifest.Mount{{Kind: manifest.MountVolume}}}}
	a.Spec.Name = name
	a.Spec.Networks = []manifest.Attachment{{Network: "back"}}
	a.Spec.Update.Deadline = manifest.Duration(5 * time.Minute)
	return a
}

func TestJobWaitsForADatabaseAfterAReboot(t *testing.T) {
	now := time.Unix(1000, 0)
	type db = converge.Assignment
	type container = converge.Container
	for name, c := range map[string]struct {
		edit   func(*db, *container)
		starts bool
	}{
		"it has no port yet": {func(*db, *container) {}, false},
		"it is still lost":   {func(a *db, c *container) { a.Last, c.Phase = state.Report{}, converge.Lost }, false},
		"it listens":         {func(a *db, _ *container) { a.Last.Sockets = &state.Sockets{Open: []string{"5432/tcp"}} }, true},
		"it never listens":   {func(_ *db, c *container) { c.Started = now.Add(-time.Minute) }, true},
		"it waits itself":    {func(a *db, _ *container) { a.Gate.ID = "depends_on" }, true},
		"it has crashed":     {func(_ *db, c *container) { c.Phase = converge.Exited }, true},
		"no reboot":          {func(a *db, _ *container) { a.Last.Ended = state.Reason{} }, true},
		"another network":    {func(a *db, _ *container) { a.Spec.Networks = nil }, true},
		"no data":            {func(a *db, _ *container) { a.Spec.Containers[0].Mounts = nil }, true},
	} {
		store := assignedOnNetwork("db")
		store.Last = state.Report{Attempt: 2, Ended: state.Reason{ID: converge.ReasonLost}}
		running := container{ID: "db", Task: "db", Name: "db", Attempt: 2, Phase: converge.Running, Started: now}
		c.edit(&store, &running)
		job := assignedOnNetwork("job")
		job.Spec.Mode = manifest.ReplicatedJob
		job.Spec.Restart.Condition = manifest.RestartNever
		out := converge.Next(converge.Input{
			Assigned:   []db{store, job},
			Containers: []container{running, {ID: "job", Task: "job", Name: "job", Attempt: 1, Phase: converge.Created}},
			Settled:    true,
			Now:        now,
		})
		isStart := func(a converge.Action) bool { return a.Task == "job" && a.Verb == converge.Start }
		if slices.ContainsFunc(out.Actions, isStart) != c.starts {
			t.Errorf("%s: %+v", name, out.Actions)
		}
	}
}

package converge

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRetryKeepsReportingItsError(t *testing.T) {
	spec := manifest.Service{Name: "db", Containers: []manifest.Container{{Name: "db"}}}
	spec.Restart.Condition = manifest.RestartAny
	missing := state.Reason{ID: catalog.VolumeDataMissing, Message: "the data is missing"}
	for name, c := range map[string]struct {
		container Container
		memory    Memory
	}{
		"lost":        {container: Container{Phase: Lost}},
		"exited":      {container: Container{Phase: Exited, ExitCode: 1}},
		"fenced":      {container: Container{Phase: Exited, Fenced: true}},
		"stale":       {container: Container{Phase: Exited}, memory: Memory{Stale: 1}},
		"interrupted": {container: Container{Phase: Exited}, memory: Memory{Interrupted: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			failedAt := time.Unix(1000, 0)
			c.container.ID = "db.1"
			c.container.Task = "1"
			c.container.Name = "db"
			c.container.Attempt = 1
			c.memory.Images = map[string]string{"db": "digest"}
			c.memory.Trouble = &Trouble{Reason: missing, Count: 1, At: failedAt}
			in := Input{
				Now:        failedAt,
				Settled:    true,
				Assigned:   []Assignment{{Task: state.Task{ID: "1", Desired: state.DesiredRun}, Spec: spec}},
				Containers: []Container{c.container},
				Memory:     map[string]Memory{"1": c.memory},
			}
			waiting := Next(in)
			in.Assigned[0].Last = waiting.Reports["1"]
			in.Now = waiting.Wake
			retry := Next(in)
			if len(retry.Actions) != 1 || retry.Actions[0].Verb != Create {
				t.Fatalf("got the actions %+v, want a create", retry.Actions)
			}
			if got := retry.Reports["1"]; got.Reason.ID != missing.ID || got.Ended.ID == "" {
				t.Errorf("got the reason %q after %q, want %q after an exit", got.Reason.ID, got.Ended.ID, missing.ID)
			}
		})
	}
}

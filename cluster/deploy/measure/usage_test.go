package measure

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Of each minute the most counts, of a day 95 % of the minutes, and what is older is forgotten.
func TestHistory(t *testing.T) {
	var h history
	at := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	look := func(cpu, memory uint32) {
		h.add(at, minute{cpu, memory})
		at = at.Add(10 * time.Second)
	}
	look(5000, 9<<20) // a day later nobody knows of it
	for i := range 6 * usageMinutes {
		switch {
		case i%6 == 2: // once in each minute
			look(200, 64<<10)
		case i < 60: // ten minutes
			look(1500, 100<<10)
		default:
			look(10, 1<<10)
		}
	}
	for range 5 {
		look(10, 1<<10)
	}
	want := autoscale.Used{CPU: 2e8, CPUPeak: 15e8, Memory: 64 << 20, MemoryPeak: 100 << 20}
	if got := h.used(); got != want || len(h.minutes) != usageMinutes {
		t.Errorf("%d minutes come to %+v, want %+v", len(h.minutes), got, want)
	}
}

// resting is a runtime whose containers have used a little, and use nothing now.
type resting struct{ runtime.Inspector }

func (resting) Stats(context.Context, string) (runtime.Stats, error) {
	return runtime.Stats{CPUTotal: time.Second}, nil
}

// An init container has ended while its task runs: that it uses nothing then says nothing of what it takes, and a limit made of it would kill it at the next start.
func TestUsageOfInitContainers(t *testing.T) {
	facts := statetest.New()
	spec := state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web"}, {Name: "migrate", InitContainer: true}, {Name: "beside"}}}}
	res, err := facts.Try(time.Unix(1, 0).UTC(), []state.Item{{state.Set("s", spec), state.Set("shop/web", state.Service{Target: "s"}),
		state.Set("shop/web.1.1", state.Task{Stack: "shop", Service: "web", Slot: 1, Node: "n1", Spec: "s"}), state.Set("shop/web.1.1", state.Report{Phase: state.PhaseRunning})}})
	if err != nil || len(res.Refused) > 0 {
		t.Fatal(err, res.Refused)
	}
	n := New(nil, Config{ID: "n1", Worker: worker.New(worker.Config{Node: "n1", Inspector: resting{}})})
	n.sampleUsage(t.Context(), facts.View(), n.sampleUsage(t.Context(), facts.View(), nil))
	var seen []string
	for c := range n.usage.of {
		seen = append(seen, c.container)
	}
	if slices.Sort(seen); !slices.Equal(seen, []string{"beside", "web"}) {
		t.Errorf("it was watched what %q use", seen)
	}
}

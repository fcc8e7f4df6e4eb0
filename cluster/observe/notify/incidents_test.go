package notify

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/fixtures/sim"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// replay shows the frames of an incident to a dispatcher, and returns what a destination receives.
func replay(t *testing.T, frames []sim.Frame, stacks ...string) []notification {
	return replayWithNotices(t, frames, nil, api.NotifySettings{Type: api.NotifyNtfy, Stacks: stacks})
}

func replayWithNotices(t *testing.T, frames []sim.Frame, notices []api.Notice, settings api.NotifySettings) (received []notification) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(frames[0].Time))
		c := &testCluster{t: t, state: statetest.New(), changed: make(chan struct{})}
		frame := frames[0]
		d := dispatcher{State: c}
		d.observe = func(*state.View) (o *observation) {
			c.locked(func() {
				evidence := api.EvidenceIn(frame.View, time.Now())
				evidence.Notices = notices
				o = observe(frame.View, evidence, time.Now())
			})
			return o
		}
		d.send = func(_ context.Context, _ destination, batch []notification) error {
			c.locked(func() { received = append(received, batch...) })
			return nil
		}
		done := make(chan error)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { done <- d.run(ctx) }()
		settings.Name = "ops"
		to := destinations.Set("ops", destination{NotifySettings: settings, Since: time.Now()})
		for i, next := range frames {
			time.Sleep(time.Until(next.Time) + time.Millisecond)
			synctest.Wait() // a pass that is due at the same instant sees the last frame
			c.locked(func() { frame = next })
			if i == 0 || next.View != frames[i-1].View { // an entry of the log wakes the dispatcher
				if _, err := c.Propose(ctx, state.Command{Items: []state.Item{{to}}}); err != nil {
					t.Fatal(err)
				}
			}
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return received
}

func countKinds(all []notification) (problems, recoveries int) {
	for _, n := range all {
		if n.Kind == kindRecovered || n.Kind == kindDeployed && strings.Contains(n.Message, " is back after ") {
			recoveries++
		} else if n.Kind != kindDeployed {
			problems++
		}
	}
	return problems, recoveries
}

func TestNotificationsOfIncidents(t *testing.T) {
	incidents, err := sim.Incidents()
	if err != nil {
		t.Fatal(err)
	}
	for _, incident := range incidents {
		t.Run(incident.Name, func(t *testing.T) {
			var text strings.Builder
			// A destination for one stack gets nothing about nodes, but must hear of the stack's outage.
			for _, stacks := range [][]string{nil, incident.Stacks} {
				received := replay(t, incident.Frames, stacks...)
				if problems, recoveries := countKinds(received); problems != incident.Causes || recoveries != problems {
					t.Errorf("stacks %v: %d problems and %d recoveries for %d causes", stacks, problems, recoveries, incident.Causes)
				}
				fmt.Fprintf(&text, "# To a destination for %s\n\n", strings.Join(slices.Concat(stacks, []string{"the cluster"})[:1], ""))
				for _, n := range received {
					after := n.Time.Sub(incident.Frames[0].Time).Round(time.Second)
					fmt.Fprintf(&text, "-- after %s --\n%s\n\n", after, message{Notifications: []notification{n}}.text())
				}
			}
			golden.File(t, "../../../fixtures/testdata/incidents/"+incident.Name+".notifications.txt", text.String(), *update)
		})
	}
}

package dockerapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

type eventRecorder struct {
	*httptest.ResponseRecorder
	actions chan string
}

func (eventRecorder) SetWriteDeadline(time.Time) error { return nil }

func (r eventRecorder) Write(line []byte) (int, error) {
	var e struct{ Action string }
	if json.Unmarshal(line, &e) == nil {
		r.actions <- e.Action
	}
	return len(line), nil
}

func TestOnlyTraefikWaitsForEventsThatChangeNoRoute(t *testing.T) {
	f := newFixture(t)
	synctest.Test(t, func(t *testing.T) {
		f.changed = make(chan struct{}) // of this bubble
		subscribe := func(agent string) func(want ...string) {
			req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, `/events?filters={"type":["container"]}`, nil)
			req.Header.Set("User-Agent", agent)
			out := eventRecorder{httptest.NewRecorder(), make(chan string, 100)}
			go f.client.handler(t.Context()).ServeHTTP(out, req)
			synctest.Wait()
			return func(want ...string) {
				t.Helper()
				time.Sleep(time.Second)
				var got []string
				for len(out.actions) > 0 {
					got = append(got, <-out.actions)
				}
				if !slices.Equal(got, want) {
					t.Errorf("%s got %q, want %q", agent, got, want)
				}
			}
		}
		traefik, other := subscribe("Traefik 3"), subscribe("homepage")
		f.setTask("shop", 1, state.DesiredStop, state.PhaseStopping)
		traefik("health_status: unhealthy")
		f.setTask("shop", 1, state.DesiredStop, state.PhaseGone)
		other("health_status: unhealthy", "die", "stop", "destroy")
		traefik()
		f.setTask("shop", 2, state.DesiredRun, state.PhaseRunning)
		traefik("die", "stop", "destroy", "create", "start", "health_status: healthy")

		f.setTask("shop", 2, state.DesiredStop, state.PhaseStopping)
		traefik("health_status: unhealthy")
		f.setTask("shop", 2, state.DesiredStop, state.PhaseGone)
		time.Sleep(maxHold - 2*time.Second)
		traefik()
		time.Sleep(time.Second)
		traefik("die", "stop", "destroy")
	})
}

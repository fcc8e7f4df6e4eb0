package state

import (
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// WaitLimit is how long new connections wait in a [Gap].
const WaitLimit = 20 * time.Second

// Gap is the time in which a service has no ready task, because its last one stops for a prepared successor. It is stored
// with that successor, whose node can thus prepare for waiting clients before the stop. All times are log times.
type Gap struct {
	Gen   int      `json:"gen,omitempty" since:"15"`   // of the successor
	Ports []uint16 `json:"ports,omitempty" since:"15"` // the TCP ports on which its predecessor listens
	// Waits is set while new connections to those ports are to wait for the successor.
	Waits    bool      `json:"waits,omitempty" since:"15"`
	Began    time.Time `json:"began,omitzero" since:"15"`
	Released time.Time `json:"released,omitzero" since:"15"` // when clients stopped waiting
	IsOver   bool      `json:"over,omitempty" since:"15"`    // the successor serves, or has failed
	// Last is the length of the latest gap that ended with a serving successor.
	Last manifest.Duration `json:"last,omitzero" since:"15"`
}

// HasBegun reports whether all tasks of a service that are older than the successor were told to stop.
func (g *Gap) HasBegun(v *View, service string) bool {
	for _, e := range v.TasksOf(service) {
		if e.Value.Gen < g.Gen && e.Value.Desired == DesiredRun {
			return false
		}
	}
	return true
}

// HasWaitedSince reports whether clients have waited at some time from t on.
func (g *Gap) HasWaitedSince(t time.Time) bool {
	return g.Waits && !g.Began.IsZero() || g.Released.After(t)
}

// AwaitsClients reports whether the clients of a service will wait for one of its tasks, or do so now.
func AwaitsClients(v *View, t *Task) bool {
	svc := v.Services.Ref(t.Key())
	return svc != nil && svc.Value.Gap.Waits && svc.Value.Gap.Gen == t.Gen
}

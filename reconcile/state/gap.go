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
	// Next is the generation of a later task that takes the successor's place, and its clients, once it is prepared.
	Next int `json:"next,omitempty" since:"16"`
	// WasPassedOn is set once that has happened. The gap then says nothing about the length of the next one.
	WasPassedOn bool `json:"passedOn,omitempty" since:"16"`
}

// Awaits reports whether clients wait for a task of a generation, or may do so later.
func (g *Gap) Awaits(gen int) bool { return g.Waits && (gen == g.Gen || gen == g.Next) }

// Traffic is a part of what clients send to a service.
type Traffic string

// The parts that a stopping task can keep.
const (
	TrafficUDP Traffic = "udp"
	TrafficAll Traffic = "all"
)

// EarlyPorts are the published ports that lead to a task before it is ready, because no other one serves.
type EarlyPorts struct {
	Since time.Time `json:"since,omitzero" since:"16"` // log time from which it has listened on a port without a site
	Open  []string  `json:"open,omitempty" since:"16"` // as in [Sockets]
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
	return svc != nil && svc.Value.Gap.Awaits(t.Gen)
}

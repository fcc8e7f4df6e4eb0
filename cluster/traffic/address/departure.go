package address

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// withdrawalTimeout limits how long a handover, the hook or the DNS provider can delay a drain.
	withdrawalTimeout = 45 * time.Second
	// A drain spends at most one part in deadlineShare of its time on withdrawing the node.
	deadlineShare = 4
	// stopMargin is the time to take a task out of load balancing and to kill it.
	stopMargin = 5 * time.Second
)

// departure is a drain that has not begun yet, or that has a deadline. Until it begins, the node is paused.
type departure struct {
	// BeginBy and Withdrawn are log times. Withdrawn is when the last client was pointed elsewhere.
	BeginBy   time.Time `json:"beginBy"`
	Withdrawn time.Time `json:"withdrawn,omitzero"`
	// Deadline is a wall time, because the machine also disappears while there is no leader.
	Deadline time.Time `json:"deadline,omitzero"`
}

// hasOuterClients reports whether something outside the cluster needs time to notice that a node is not ready.
func (s *service) hasOuterClients(v *state.View) bool {
	settings := settingsOf(v).Value
	hasHook, _ := s.HookState(v)
	return hasHook || settings.HealthPort != 0 || len(settings.DNSZones) > 0 && settings.DNSTarget == api.DNSTargetNodes
}

// isHandingOver reports whether a node has an address that another node takes, or has yet to take.
func isHandingOver(v *state.View, id string) bool {
	for _, e := range leases.All(v) {
		if l := e.Value; l.Previous == id || l.Holder == id && l.WasHeld && IsReady(v, l.Successor) {
			return true
		}
	}
	return false
}

// amendNode turns a drain into a pause and a departure, if clients must leave first.
func (s *service) amendNode(v *state.View, c *feature.NodeChange) error {
	old, exists := departures.Get(v, c.ID)
	if c.Operation.Kind != api.OpNodeDrain {
		if exists && c.Operation.Kind != api.OpNodeLabel {
			c.Also = append(c.Also, departures.Delete(c.ID, old.Version))
		}
		return nil
	}
	isServing := isReachable(v, c.ID) && v.Nodes.Ref(c.ID).Value.Availability != state.Drained
	mustWithdraw := isServing && (s.hasOuterClients(v) || isHandingOver(v, c.ID))
	limit := c.Operation.Deadline.Std()
	if !mustWithdraw && limit == 0 {
		return nil
	}
	now, d := s.Now(), old.Value
	if !exists {
		d.BeginBy = now.Log.Add(withdrawalTimeout + settingsOf(v).Value.DrainDelay.Std())
	}
	if mustWithdraw {
		c.Next.Availability = state.Paused
		c.Message += " Clients are sent to other nodes first."
	}
	if limit > 0 {
		d.Deadline = now.Wall.Add(limit)
		if early := now.Log.Add(limit / deadlineShare); early.Before(d.BeginBy) {
			d.BeginBy = early
		}
		c.Message += fmt.Sprintf(" All its tasks will be stopped within %s, regardless of disruption budgets.", limit)
	}
	c.Also = append(c.Also, departures.Put(c.ID, old.Version, d))
	return nil
}

// runDepartures is the controller that begins delayed drains and enforces deadlines.
func (s *service) runDepartures(ctx context.Context, leader control.Leader) error {
	work := periodic.OnChange("departures", leader)
	return work.Run(ctx, func(ctx context.Context, v *state.View) (delay time.Duration, _ error) {
		for id := range departures.All(v) {
			delay = tick
			err := leader.Do(ctx, func() error {
				if changes := s.advanceDeparture(leader.View(), id, leader.Now()); len(changes) > 0 {
					return control.ProposeAll(ctx, leader, "leader", changes)
				}
				return nil
			})
			if err != nil && !errors.Is(err, control.ErrConflict) {
				return 0, fmt.Errorf("drain %s: %w", v.NodeName(id), err)
			}
		}
		return delay, nil
	})
}

func (s *service) advanceDeparture(v *state.View, id string, now plan.Now) []state.Item {
	e, exists := departures.Get(v, id)
	node, isMember := v.Nodes.Get(id)
	d, finish := e.Value, []state.Item{{departures.Delete(id, e.Version)}}
	switch {
	case !exists:
		return nil
	case !isMember || node.Value.Availability == state.Active:
		return finish
	case node.Value.Availability == state.Drained && d.Deadline.IsZero():
		return finish
	case node.Value.Availability == state.Drained:
		stops := stopDueTasks(v, id, d.Deadline.Sub(now.Wall))
		if len(stops) == 0 && now.Wall.After(d.Deadline) {
			return finish
		}
		return stops
	}
	var delay time.Duration
	if s.hasOuterClients(v) {
		delay = settingsOf(v).Value.DrainDelay.Std()
	}
	hasHook, isHookCurrent := s.HookState(v)
	isDelayOver := !d.Withdrawn.IsZero() && now.Log.Sub(d.Withdrawn) >= delay && !isHandingOver(v, id)
	isUrgent := !d.Deadline.IsZero() && len(stopDueTasks(v, id, d.Deadline.Sub(now.Wall))) > 0
	switch {
	case isDelayOver || isUrgent || now.Log.After(d.BeginBy) || node.Value.Gone != nil:
		node.Value.Availability = state.Drained
		return []state.Item{{state.Put(id, node.Version, node.Value)}}
	case d.Withdrawn.IsZero() && (!hasHook || isHookCurrent) && !isInDNS(v, &node.Value):
		d.Withdrawn = now.Log
		return []state.Item{{departures.Put(id, e.Version, d)}}
	}
	return nil
}

// stopDueTasks stops the tasks of a node that need all the time that is left to shut down.
func stopDueTasks(v *state.View, node string, left time.Duration) (items []state.Item) {
	why := state.Reason{ID: plan.ReasonDisplaced, Message: "the drain of " + v.NodeName(node) + " is near its deadline"}
	for id, e := range v.Tasks.All() {
		if e.Value.Node != node {
			continue
		}
		t := e.Value
		spec, _ := v.Specs.Get(t.Spec)
		service := &spec.Value.Service
		r, _ := v.Reports.Get(id)
		isOver := t.Desired == state.DesiredStop || t.End.ID != "" ||
			r.Value.HasFinished()
		if isOver || left > stopTime(service) {
			continue
		}
		if service.Schedule != nil {
			t.End = why // a canceled run keeps its log and counts as failed
		} else {
			t.Desired, t.StopWhy = state.DesiredStop, why
		}
		items = append(items, state.Item{state.Put(id, e.Version, t)})
	}
	return items
}

func stopTime(service *manifest.Service) time.Duration {
	needed := cmp.Or(service.StopGrace, manifest.DefaultStopGrace).Std() + stopMargin
	if len(service.Drain.Command) > 0 {
		needed += service.Drain.Deadline.Std()
	}
	return needed
}

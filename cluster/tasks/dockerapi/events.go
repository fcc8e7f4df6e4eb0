package dockerapi

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// resumeWindow is how long after a list an event stream starts from that list. Proxies list first
	// and subscribe afterwards, and would miss a change in between.
	resumeWindow = 30 * time.Second
	// eventInterval limits how often a stream compares snapshots. Small ones need less of a pause.
	eventInterval   = 50 * time.Millisecond
	intervalPerTask = 250 * time.Microsecond
	// maxHold is how long an event that changes no route may wait for another. See [request.streamEvents].
	maxHold = 30 * time.Second
)

var eventFilters = filters[events.Message]{
	"type":      func(e events.Message, v string) bool { return string(e.Type) == v },
	"scope":     func(e events.Message, v string) bool { return e.Scope == v },
	"event":     func(e events.Message, v string) bool { return strings.HasPrefix(string(e.Action)+":", v+":") },
	"label":     func(e events.Message, v string) bool { return hasLabel(e.Actor.Attributes, v) },
	"image":     func(e events.Message, v string) bool { return isImage(e.Actor.Attributes["image"], v) },
	"container": concerns(events.ContainerEventType),
	"service":   concerns(events.ServiceEventType),
	"network":   concerns(events.NetworkEventType),
}

func concerns(kind events.Type) func(events.Message, string) bool {
	return func(e events.Message, ref string) bool {
		return e.Type == kind && identity{e.Actor.ID, e.Actor.Attributes["name"]}.isCalled(ref)
	}
}

// legacyEvent adds the fields that clients before API 1.52 read.
type legacyEvent struct {
	Status events.Action `json:"status,omitempty"`
	ID     string        `json:"id,omitempty"`
	From   string        `json:"from,omitempty"`
	events.Message
}

// change is an event of a stream.
type change struct {
	events.Message
	isUnroutable bool // its container was not ready, and still is not
}

// streamEvents holds back Traefik's events of containers that it cannot route to. Traefik lists all containers after each
// event, and then ignores changes for two seconds, so those events would delay the one that matters.
func (r *request) streamEvents() error {
	matches, err := eventFilters.parse(r)
	if err != nil {
		return err
	}
	_, until, err := r.timeRange()
	if err != nil {
		return err
	}
	ctx, cancel := withOptionalDeadline(r.Context(), until)
	defer cancel()
	before := r.snapshot
	if list := r.client.containerList.Load(); list != nil && time.Since(list.at) < resumeWindow {
		before = list.snapshot
	}
	if err := r.write(nil); err != nil {
		return err
	}
	var held []events.Message
	var release <-chan time.Time // set while events are held
	for {
		after, isDue := r.next(ctx, before, release)
		if after == nil {
			return nil
		}
		for _, e := range diff(before, after) {
			if matches(e.Message) {
				held = append(held, e.Message)
				isDue = isDue || !e.isUnroutable || !r.client.isFromTraefik(r.Request)
			}
		}
		before = after
		if !isDue {
			if len(held) > 0 && release == nil {
				release = time.After(cmp.Or(r.client.maxHold, maxHold))
			}
			continue
		}
		for _, e := range held {
			if err := r.sendEvent(e); err != nil {
				return err
			}
		}
		held = nil
		release = nil
	}
}

func (r *request) sendEvent(e events.Message) error {
	now, out := time.Now(), legacyEvent{Message: e}
	out.Time, out.TimeNano = now.Unix(), now.UnixNano()
	if e.Type == events.ContainerEventType {
		out.Status, out.ID, out.From = e.Action, e.Actor.ID, e.Actor.Attributes["image"]
	}
	return r.send(out)
}

func withOptionalDeadline(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	if deadline.IsZero() {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline)
}

// next waits for a newer snapshot, or until due receives. It returns nil when ctx ends or the calling task is removed.
func (r *request) next(ctx context.Context, before *snapshot, due <-chan time.Time) (after *snapshot, isDue bool) {
	ctxtime.Sleep(ctx, min(eventInterval, time.Duration(len(before.tasks))*intervalPerTask))
	select {
	case <-ctx.Done():
		return nil, false
	case <-due:
		isDue = true
	case <-r.client.Changed(before.view.Index):
	case <-before.changed:
	}
	after, _ = r.client.current(r.Request)
	return after, isDue
}

// pair calls visit with both versions of each object. A missing version is nil.
func pair[T identified](before, after []T, visit func(before, after T)) {
	old := make(map[string]T, len(before))
	for _, object := range before {
		old[object.identify().id] = object
	}
	for _, object := range after {
		visit(old[object.identify().id], object)
		delete(old, object.identify().id)
	}
	var none T
	for _, id := range state.Keys(old) {
		visit(old[id], none)
	}
}

// diff returns the events that lead from one snapshot to another.
func diff(before, after *snapshot) (out []change) {
	pair(before.services, after.services, func(old, now *service) {
		switch {
		case old == nil:
			out = append(out, change{Message: now.event(events.ActionCreate)})
		case now == nil:
			out = append(out, change{Message: old.event(events.ActionRemove)})
		case old.Target != now.Target || old.Step != now.Step || !maps.Equal(old.labels, now.labels):
			out = append(out, change{Message: now.event(events.ActionUpdate)})
		}
	})
	isReady := func(c *instance) bool { return c != nil && c.health() == container.Healthy }
	pair(before.containers, after.containers, func(old, now *instance) {
		var all []events.Message
		isStillRunning := old != nil && now != nil && old.isRunning() && now.isRunning()
		if isStillRunning && old.task.report.Value.Attempt == now.task.report.Value.Attempt {
			all = changeEvents(old, now, !slices.Equal(before.ports(old), after.ports(now)))
		} else {
			all = lifecycleEvents(old, now)
		}
		for _, e := range all {
			out = append(out, change{e, !isReady(old) && !isReady(now)})
		}
	})
	return out
}

// changeEvents describes a container that keeps running. Anything that affects routing is also sent
// as a health event, because Traefik ignores updates.
func changeEvents(old, now *instance, portsChanged bool) (out []events.Message) {
	if old.name != now.name {
		rename := now.event(events.ActionRename)
		rename.Actor.Attributes["oldName"] = "/" + old.name
		out = append(out, rename)
	}
	if old.task.Spec != now.task.Spec {
		out = append(out, now.event(events.ActionUpdate))
	}
	routeChanged := portsChanged || !maps.Equal(old.labels, now.labels) || !maps.Equal(old.task.service.vips, now.task.service.vips)
	if routeChanged || old.health() != now.health() {
		out = append(out, now.healthEvent())
	}
	return out
}

func lifecycleEvents(old, now *instance) (out []events.Message) {
	if old == nil {
		out = append(out, now.event(events.ActionCreate))
	} else if old.isRunning() {
		out = append(out, old.networkEvents(events.ActionDisconnect)...)
		out = append(out, cmp.Or(now, old).event(events.ActionDie))
		if now == nil {
			out = append(out, old.event(events.ActionStop))
		}
	}
	wasNew := old == nil || old.state() == container.StateCreated
	switch {
	case now == nil:
		out = append(out, old.event(events.ActionDestroy))
	case now.isRunning():
		out = append(append(out, now.networkEvents(events.ActionConnect)...), now.event(events.ActionStart))
		if now.health() != container.Starting {
			out = append(out, now.healthEvent())
		}
	case wasNew && now.state() != container.StateCreated: // it ran between two snapshots
		out = append(out, now.event(events.ActionStart), now.event(events.ActionDie))
	}
	return out
}

func newEvent(kind events.Type, action events.Action, of identity) events.Message {
	actor := events.Actor{ID: of.id, Attributes: map[string]string{"name": of.name}}
	return events.Message{Type: kind, Action: action, Scope: "local", Actor: actor}
}

func (s *service) event(action events.Action) events.Message {
	e := newEvent(events.ServiceEventType, action, s.identity)
	e.Scope = "swarm"
	return e
}

func (c *instance) event(action events.Action) events.Message {
	e := newEvent(events.ContainerEventType, action, c.identity)
	merge(c.labels, e.Actor.Attributes)["image"] = familiarImage(c.spec.Image)
	if action == events.ActionDie {
		e.Actor.Attributes["exitCode"] = strconv.Itoa(c.task.report.Value.ExitCode)
	}
	return e
}

func (c *instance) healthEvent() events.Message {
	return c.event(events.ActionHealthStatus + ": " + events.Action(c.health()))
}

func (c *instance) networkEvents(action events.Action) (out []events.Message) {
	for _, name := range state.Keys(c.task.Addrs) {
		e := newEvent(events.NetworkEventType, action, networkIdentity(name))
		e.Actor.Attributes["container"] = c.id
		out = append(out, e)
	}
	return out
}

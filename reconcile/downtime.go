package reconcile

import (
	"slices"
	"strings"
	"unicode"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file predicts the downtime that two steps of a plan cause together.

// jointDowntime returns the warning of a step that takes over from a removed service, or that only works once another
// service is updated too. Its cause names that other service.
func (a *acceptance) jointDowntime(step Step, stack *manifest.Stack, steps []Step) []state.Reason {
	v := a.v
	next := stack.Service(step.Service)
	if next == nil || next.Job() || !step.Changes() || step.Volume != "" {
		return nil
	}
	neighbors := a.neighborsOf(stack)
	for i := range steps {
		var why state.Reason
		switch other := &steps[i]; {
		case other.Service == "" || other.Volume != "":
		case other.Action == ActRemove:
			why = a.takeoverDowntime(stack, next, other)
		case other.Stack == step.Stack && other.Service == step.Service:
		case step.Action == ActReplace && neighbors[other.Stack] != nil:
			why = couplingDowntime(v, &step, other, next, neighbors[other.Stack].Service(other.Service))
		}
		if why.ID != "" {
			why.Cause.Service = steps[i].Service
			return []state.Reason{why}
		}
	}
	return nil
}

// neighborsOf returns a stack and those of the revision that share a network with it, by name.
func (a *acceptance) neighborsOf(stack *manifest.Stack) map[string]*manifest.Stack {
	isShared := func(n manifest.Network) bool {
		return slices.ContainsFunc(stack.Networks, func(own manifest.Network) bool { return own.Name == n.Name })
	}
	all := map[string]*manifest.Stack{stack.Name: stack}
	for i := range a.in.Bundle.Stacks {
		if other := &a.in.Bundle.Stacks[i]; other.Name != stack.Name && slices.ContainsFunc(other.Networks, isShared) {
			all[other.Name] = other
		}
	}
	return all
}

// servingTask returns a ready task of a service with its report, or nil.
func servingTask(v *state.View, stack, service string) (*state.Task, *state.Report) {
	for id, e := range v.TasksOf(state.ServiceKey(stack, service)) {
		if r := v.Reports.Ref(id); r != nil && e.Value.Desired == state.DesiredRun && r.Value.Running() && r.Value.Ready() {
			return &e.Value, &r.Value
		}
	}
	return nil, nil
}

// takeoverDowntime returns a warning if a removed service stops before next is ready to replace it.
func (a *acceptance) takeoverDowntime(stack *manifest.Stack, next *manifest.Service, removal *Step) state.Reason {
	v := a.v
	withStack := a.revision.Rendered(removal.Stack) == nil
	task, report := servingTask(v, removal.Stack, removal.Service)
	if task == nil || v.ServiceSpec(task.Spec).Job() {
		return state.Reason{}
	}
	old := v.ServiceSpec(task.Spec)
	key := state.ServiceKey(stack.Name, next.Name)
	_, sharesData := data.SharedMount(data.Mounts(stack, next, nil), data.Mounts(data.StackOfTask(v, task), old, nil), true)
	sharesAddress := slices.ContainsFunc(next.Networks, func(at manifest.Attachment) bool {
		return at.IPv4 != "" && task.Addrs[at.Network] == at.IPv4
	})
	isNew := !v.Services.Has(key)
	isSuccessor := isNew && slices.ContainsFunc(a.revision.Predecessors(data.User{Stack: stack.Name, Spec: next}), func(p data.User) bool {
		return p.Stack == removal.Stack && p.Spec.Name == removal.Service
	})
	var taken string
	switch {
	case sharesData && isNew && !next.ShareData:
		taken = "its data"
	case sharesAddress:
		taken = "its address"
	case removal.Stack == stack.Name && (sharedPort(next, old) == 0 || startsBeside(next, old)),
		withStack && outlivesRollout(v, removal, stack): // it is removed after the rollout
		isBackend := report.Sockets != nil && len(report.Sockets.Open) > 0 && len(next.Ports)+len(next.Routes) == 0
		isShared := func(f manifest.Frontend) bool { return old.Frontend(f.Name) != nil }
		if next.IsPod() && slices.ContainsFunc(next.Frontends, isShared) { // that Service switches when the new pods are ready
			return state.Reason{}
		}
		if isSuccessor && isBackend && !isAwaitedByCallers(stack, next) {
			return reasonf(ReasonDowntime, "%s replaces %s, and can be called before it is ready", key, task.Key()).
				Advise("give it a health check, and its callers depends_on with service_healthy")
		}
		return state.Reason{}
	case sharedPort(next, old) != 0:
		taken = "its port"
	case sharesEntrance(next, old):
		taken = "its route"
	case isSuccessor:
		taken = "its work"
	default:
		return state.Reason{}
	}
	return reasonf(ReasonDowntime, "%s stops before %s is ready to take over %s", task.Key(), key, taken)
}

// isAwaitedByCallers reports whether a service of the stack waits for the backend to be healthy.
func isAwaitedByCallers(stack *manifest.Stack, backend *manifest.Service) bool {
	for i := range stack.Services {
		for _, d := range stack.Services[i].DependsOn {
			if d.Service == backend.Name && d.Condition == manifest.Healthy {
				return true
			}
		}
	}
	return false
}

// outlivesRollout predicts servesForSuccessor for the stack of a removed service.
func outlivesRollout(v *state.View, removal *Step, next *manifest.Stack) bool {
	var specs []*manifest.Service
	for i := range next.Services {
		specs = append(specs, &next.Services[i])
	}
	known, _ := v.Stacks.Get(next.Name)
	startsNow := known.Value.Stable == nil && !next.Gated() && !next.Suspended
	return startsNow && stackStartsBeside(v, specs, &v.Stacks.Ref(removal.Stack).Value)
}

// couplingDowntime returns a warning if the new tasks of a step and the old tasks of another cannot reach each other.
func couplingDowntime(v *state.View, step, other *Step, next, nextPeer *manifest.Service) state.Reason {
	task, report := servingTask(v, step.Stack, step.Service)
	peerTask, _ := servingTask(v, other.Stack, other.Service)
	if task == nil || peerTask == nil || nextPeer == nil || nextPeer.Job() || !other.Changes() {
		return state.Reason{}
	}
	oldPeer := v.ServiceSpec(peerTask.Spec)
	if !sharesNetwork(v.ServiceSpec(task.Spec), oldPeer) || !sharesNetwork(next, nextPeer) {
		return state.Reason{}
	}
	if !sharesNetwork(next, oldPeer) {
		return reasonf(ReasonDowntime, "%s changes networks, and is cut off from %s until both are updated",
			task.Key(), peerTask.Key())
	}
	if report.Sockets == nil {
		return state.Reason{}
	}
	if port := movedPort(report.Sockets.Open, step, other); port != "" {
		return reasonf(ReasonDowntime, "%s appears to leave port %s, so requests from %s can fail until both are updated",
			task.Key(), port, peerTask.Key())
	}
	return state.Reason{}
}

// movedPort returns the open port of a server that its own change and that of a caller move together, or "".
func movedPort(open []string, server, caller *Step) string {
	for _, socket := range open {
		port, _, _ := strings.Cut(socket, "/")
		isServerMoved := dropsNumber(server, port)
		isCallerMoved := dropsNumber(caller, port)
		if isServerMoved && (isCallerMoved || changesFiles(caller)) || isCallerMoved && changesFiles(server) {
			return port
		}
	}
	return ""
}

func sharesNetwork(a, b *manifest.Service) bool {
	return slices.ContainsFunc(a.Networks, func(at manifest.Attachment) bool {
		return slices.ContainsFunc(b.Networks, func(o manifest.Attachment) bool { return o.Network == at.Network })
	})
}

// dropsNumber reports whether a step removes a number from a container's settings, such as its command.
func dropsNumber(step *Step, number string) bool {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '.' }
	contains := func(text string) bool { return slices.Contains(strings.FieldsFunc(text, isSeparator), number) }
	return slices.ContainsFunc(step.Fields, func(c manifest.Change) bool {
		c = c.Mask() // the warning must reveal nothing about a secret
		isSetting := c.Effect == manifest.Replace && !strings.HasSuffix(c.Path, ".image")
		return isSetting && contains(c.Old) && !contains(c.New)
	})
}

// changesFiles reports whether a step changes the content of a mounted file.
func changesFiles(step *Step) bool {
	return slices.ContainsFunc(step.Fields, func(c manifest.Change) bool { return strings.HasSuffix(c.Path, ".digest") })
}

package answers

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles a published port that a program closes by itself, as a setup wizard does, while another one works.

// isBetweenDeployments reports whether a service runs its last Deployed version, so that no commit explains a change.
func isBetweenDeployments(v *state.View, key string, svc *state.Service) bool {
	name, service, _ := strings.Cut(key, "/")
	stack := lookup.Stack(v, name)
	switch {
	case stack.Outcome.Kind == "" || svc.Stable != svc.Target:
		return false
	case stack.Outcome.Kind != state.Stalled:
		return true
	}
	isUnchanged := stack.Stable == nil || change.StableSpec(v, stack, service) == svc.Target
	return isUnchanged && svc.Step == state.StepDone && !stack.Outcome.Reason.Is(catalog.ClassNoAnswer)
}

// withoutClosed returns a baseline without the published ports that are closed now. It does not modify b.
func withoutClosed(b *state.Baseline, all []converge.Entrance, open map[string]bool) *state.Baseline {
	for _, e := range all {
		if b == nil || e.IsRoute || open[e.Name] || b.Entrances[e.Name] == "" {
			continue
		}
		b = &state.Baseline{Entrances: maps.Clone(b.Entrances), Open: slices.Clone(b.Open)}
		delete(b.Entrances, e.Name)
		b.Open = slices.DeleteFunc(b.Open, func(port string) bool { return port == e.Port })
	}
	return b
}

// findClosed returns the entrances that visibly lack a listener.
func findClosed(spec *manifest.Service, all []converge.Entrance, open map[string]bool) []converge.Entrance {
	return slices.DeleteFunc(slices.Clone(all), func(e converge.Entrance) bool {
		isOptional := e.InRange && len(open) > 0
		isInvisible := strings.HasSuffix(e.Port, "/udp") || mayForward(spec)
		return open[e.Name] || isOptional || isInvisible
	})
}

// AcceptClosedPorts returns the changes that end the warnings about a stack's closed ports, and those ports as sites.
func AcceptClosedPorts(v *state.View, stack string) (item state.Item, accepted []state.Site) {
	for key, entry := range v.Services.Below(stack + "/") {
		svc := entry.Value
		spec := v.ServiceSpec(svc.Target)
		open, newest := findOpenEntrances(v, key, svc.Target, spec)
		if len(open) == 0 || svc.Step != state.StepDone || svc.Baseline == nil {
			continue
		}
		for _, e := range findClosed(spec, converge.Entrances(spec, &newest.Value), open) {
			if e.IsRoute || svc.Baseline.Entrances[e.Name] != "" || slices.Contains(svc.AcceptedPorts, e.Port) {
				continue
			}
			svc.AcceptedPorts = append(slices.Clip(svc.AcceptedPorts), e.Port)
			name := strings.TrimSuffix(e.Name, "/tcp")
			accepted = append(accepted, state.Site{URL: name, Stack: stack, Service: spec.Name, Answer: state.AnswerRefused})
		}
		if len(svc.AcceptedPorts) > len(entry.Value.AcceptedPorts) {
			svc.AcceptedPorts = slices.Sorted(slices.Values(svc.AcceptedPorts))
			item = append(item, state.Put(key, entry.Version, svc))
		}
	}
	return item, accepted
}

// StillAccepted returns the accepted ports of a service, without those that have opened since.
func StillAccepted(v *state.View, key string, svc *state.Service) []string {
	if len(svc.AcceptedPorts) == 0 {
		return nil
	}
	now := Baseline(v, key)
	isOpen := func(port string) bool { return now != nil && slices.Contains(now.Open, port) }
	return slices.DeleteFunc(slices.Clone(svc.AcceptedPorts), isOpen)
}

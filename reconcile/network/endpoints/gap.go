package endpoints

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file leads the new connections of a [state.Gap] to the successor, whose network namespace makes them wait.

// maxWaitingPorts limits the published ports of a service whose clients wait. Its node filters each of them.
const maxWaitingPorts = 1000

// MayWait reports whether new connections can wait for the next task of a service.
func MayWait(v *state.View, svc *state.Service, next *manifest.Service) bool {
	isMacvlan := func(at manifest.Attachment) bool {
		n, _ := v.Networks.Get(at.Network)
		return n.Value.Macvlan != nil
	}
	hasOwnAddress := next.NetworkMode == "" && !next.FixedAddress() && !slices.ContainsFunc(next.Networks, isMacvlan)
	isQuick := svc.Gap.Last.Std() <= state.WaitLimit
	return svc.Balanced && !next.RefusesOnUpdate && !next.Job() && hasOwnAddress && isQuick && len(next.Ports) <= maxWaitingPorts
}

// OpenTCPPorts returns the TCP ports on which a task listens.
func OpenTCPPorts(r *state.Report) (ports []uint16) {
	if r.Sockets == nil {
		return nil
	}
	for _, text := range r.Sockets.Open {
		if port, err := strconv.ParseUint(strings.TrimSuffix(text, "/tcp"), 10, 16); err == nil {
			ports = append(ports, uint16(port))
		}
	}
	return ports
}

// markAwaited ranks the successor of a gap like a starting task, even before its start.
func (s Service) markAwaited(v *state.View) {
	if !s.Gap.Waits || !s.Gap.HasBegun(v, s.Key) {
		return
	}
	for _, gen := range []int{s.Gap.Gen, s.Gap.Next} {
		if at := slices.IndexFunc(s.Tasks, func(t Task) bool { return t.Gen == gen && t.Desired != state.DesiredStop }); at >= 0 {
			s.Tasks[at].IsAwaited = true
			s.Tasks[at].fitness = max(s.Tasks[at].fitness, starting)
			return
		}
	}
}

// ReadyOrAwaited returns the [Serving] tasks, or else the one for which clients wait.
func ReadyOrAwaited(tasks []Task) []Task { return orAwaited(Serving(tasks), tasks) }

func orAwaited(serving, all []Task) []Task {
	if len(serving) > 0 {
		return serving
	}
	return Filter(all, func(t Task) bool { return t.IsAwaited })
}

// TakesTraffic reports whether published ports would lead to a task if no client waited.
func (s Service) TakesTraffic(v *state.View, t Task) bool {
	return t.fitness == ready || t.failsCheck || s.servesUnchecked(v, t)
}

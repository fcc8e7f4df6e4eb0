package converge

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// isHistory reports whether the task is a scheduled run whose result the leader has recorded, or another finished one
// whose addresses the leader has taken.
func (p *taskPlanner) isHistory() bool {
	isRecorded := p.a.Spec.Schedule != nil && !p.a.Ended.IsZero()
	isDetached := len(p.a.Spec.AddressedNetworks()) > 0 && len(p.a.Addrs) == 0
	return (isRecorded || isDetached) && p.a.Last.HasFinished()
}

// planRelease removes the containers, mounts and network of a finished run. Its result and its log stay.
func (p *taskPlanner) planRelease() state.Report {
	rep := p.a.Last
	rep.Released = len(p.all) == 0 && !p.mem.Network
	if !rep.Released && !p.isBackingOff() {
		p.emit(Remove, Action{Containers: ids(p.all), Attempt: rep.Attempt})
	}
	return rep
}

package lookup

import "github.com/gitopsd/gitopsd/reconcile/state"

// Holds returns the holds that cover a service.
func Holds(v *state.View, stack, service string) (holds []state.Hold) {
	if v.Records.Len() == 0 { // called for every service, so avoid building a key
		return nil
	}
	for _, e := range state.Holds.Below(v, stack+"/") {
		if e.Value.Covers(service) {
			holds = append(holds, e.Value)
		}
	}
	if local, isStopped := v.LocalHold(stack, service); isStopped {
		holds = append(holds, local)
	}
	return holds
}

package reconcile

import "github.com/gitopsd/gitopsd/reconcile/state"

// addUndoneStatus shows a job as Degraded while a failover may have undone its last run.
func addUndoneStatus(v *state.View, st *ServiceStatus) {
	if v.Records.Len() == 0 {
		return
	}
	key := state.ServiceKey(st.Stack, st.Name)
	if e, ok := UndoneJobs.Get(v, key); ok && e.Value.IsLatestRun(v, key) && st.Health == Healthy {
		st.worsen(Degraded)
		st.Reason = e.Value.Reason
	}
}

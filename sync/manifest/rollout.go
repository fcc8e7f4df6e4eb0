package manifest

// FailureAction is what a rollout does when too many of its new tasks fail.
type FailureAction string

// The failure actions of update_config.
const (
	ActionPause    FailureAction = "pause"
	ActionContinue FailureAction = "continue"
	ActionRollback FailureAction = "rollback"
)

// UpdatePolicy is update_config or rollback_config. Its fields and defaults are Swarm's, except for the default failure
// action.
type UpdatePolicy struct {
	Parallelism   int           `json:"parallelism"`          // slots at once; 0 = all
	Delay         Duration      `json:"delay,omitzero"`       // between batches
	FailureAction FailureAction `json:"failureAction"`        // default: rollback with a stable revision, else pause
	Monitor       Duration      `json:"monitor"`              // how long a new task is watched once it is healthy
	MaxFailures   int           `json:"maxFailures,omitzero"` // max_failure_ratio in millionths of the slots
	StartFirst    bool          `json:"startFirst,omitzero"`  // order: start-first
	// Deadline fails a new task that is not healthy in time (x-gitops: rollout: progressDeadline).
	Deadline Duration `json:"deadline"`
}

// Disruption limits how many tasks of a service are unavailable at once because of rollouts, node drains and
// rebalancing. Tasks that fail on their own count as unavailable too, but the budget cannot prevent that. The fields
// follow Kubernetes' PodDisruptionBudget. At most one of the numbers is set.
type Disruption struct {
	MinAvailable   int  `json:"minAvailable,omitzero"`
	MaxUnavailable int  `json:"maxUnavailable,omitzero"`
	Percent        bool `json:"percent,omitzero"` // the number is a percentage of the desired tasks, rounded up
}

// Least returns how many of total tasks must stay available, which may be 0.
func (d Disruption) Least(total int) int {
	of := func(n int) int {
		if d.Percent {
			return (total*n + 99) / 100
		}
		return n
	}
	if d.MaxUnavailable > 0 {
		return total - of(d.MaxUnavailable)
	}
	return of(d.MinAvailable)
}

// CanaryStep is one step of a canary rollout. It replaces some tasks, or waits and watches the replaced ones. After the
// last step, the UpdatePolicy replaces the rest. Exactly one field is set. The names follow Argo Rollouts.
type CanaryStep struct {
	Weight   int      `json:"weight,omitzero"`   // setWeight: the percentage of new tasks, rounded up
	Replicas int      `json:"replicas,omitzero"` // setReplicas: the number of new tasks
	Pause    Duration `json:"pause,omitzero"`
	Promote  bool     `json:"promote,omitzero"`   // pause: until promoted
	Analysis []Metric `json:"analysis,omitempty"` // the step ends when all metrics have succeeded
}

// requestedTasks returns how many of total tasks the step gives the new version.
func (c CanaryStep) requestedTasks(total int) int {
	return max(min(c.Replicas, total), (c.Weight*total+99)/100)
}

// NewTasks returns how many of total tasks run the new version after a setWeight or setReplicas
// step. A weight below 100 leaves a stable task for the remaining traffic.
func (c CanaryStep) NewTasks(total int) int {
	if c.Weight > 0 && c.Weight < 100 && total > 1 {
		return min(c.requestedTasks(total), total-1)
	}
	return c.requestedTasks(total)
}

// AddsCanaryTask reports whether a canary runs beside the service's only task instead of replacing it.
func (s *Service) AddsCanaryTask() bool {
	hasOneTask := s.Mode == Replicated && s.Replicas == 1 && s.Autoscale == nil
	return hasOneTask && len(s.Routes) > 0 && len(s.Canary) > 0 && !s.Single()
}

// BlueGreen creates all new tasks next to the old ones. DNS and ports route to the old tasks until all new ones are
// healthy, and then switch at once.
type BlueGreen struct {
	Pause   Duration `json:"pause,omitzero"`   // how long the new tasks are watched before the switch
	Promote bool     `json:"promote,omitzero"` // pause: until promoted
	// Analysis measures the new tasks before the pause and the switch.
	Analysis []Metric `json:"analysis,omitempty"`
	Keep     Duration `json:"keep,omitzero"` // how long the old tasks keep running, for an instant rollback
}

package manifest

// Schedule makes a service a periodic job: each tick of a cron expression creates one task that runs to completion. The
// fields follow Kubernetes' CronJob, except for the default of Concurrency, the default time zone of UTC, and History,
// which counts all runs.
type Schedule struct {
	Cron             string      `json:"cron"`               // five fields, or a macro such as @daily
	TimeZone         string      `json:"timeZone,omitempty"` // such as Europe/Berlin; empty = UTC
	Concurrency      Concurrency `json:"concurrency,omitempty"`
	StartingDeadline Duration    `json:"startingDeadline,omitzero"` // how late a run may start; 0 = no limit
	History          int         `json:"history,omitzero"`          // finished runs to keep, with their logs; default 3
	Suspend          bool        `json:"suspend,omitzero"`          // ticks start no runs
}

// Concurrency is what a tick does while an earlier run is still active.
type Concurrency string

// The concurrency policies.
const (
	ConcurrencyForbid  Concurrency = ""        // "forbid": wait for it; of several waiting ticks, the last runs
	ConcurrencyAllow   Concurrency = "allow"   // both run
	ConcurrencyReplace Concurrency = "replace" // stop the earlier run
)

// JobLimit limits a job. The restart policy limits its retries.
type JobLimit struct {
	// Deadline is how long a task may take, retries included, like Kubernetes' activeDeadlineSeconds. 0 means no limit.
	Deadline Duration `json:"deadline,omitzero"`
	// Parallelism is how many of the Replicas run at once, like Swarm's MaxConcurrent. 0 means all.
	Parallelism int `json:"parallelism,omitzero"`
	// Gang names the jobs of the stack whose tasks all start together or not at all. Format 6.
	Gang string `json:"gang,omitempty"`
}

package manifest

import "strings"

// Metric is measured repeatedly while a new version is on trial, and rolls it back if it fails. Exactly one of HTTP,
// TCP, Exec and Prometheus is set. The first three are measured at each new task, and no response counts as a failure.
// The names and limits follow the AnalysisTemplate of Argo Rollouts.
type Metric struct {
	Name string `json:"name"`

	// HTTP is the path of a GET request, whose status must be below 400. The value is the response time in seconds, or
	// the number that JSON selects.
	HTTP string `json:"http,omitempty"`
	JSON string `json:"json,omitempty"` // a number in the response, such as queue.depth or workers.0.busy
	TCP  bool   `json:"tcp,omitzero"`   // the value is the time to connect, in seconds
	Port uint16 `json:"port,omitzero"`  // HTTP and TCP
	// Exec is a command in the task's main container. The value is its exit code, which must be 0 unless a threshold is
	// set.
	Exec []string `json:"exec,omitempty"`

	Prometheus string `json:"prometheus,omitempty"` // base URL of a Prometheus server
	Query      string `json:"query,omitempty"`      // PromQL; [TasksWord] stands for the measured tasks
	// Auth applies to Prometheus.
	Auth QueryAuth `json:"auth,omitzero"`

	// Traffic is measured on the service's routes, instead of the sources above: see [TrafficSuccessRate].
	Traffic     string `json:"traffic,omitempty"`
	MinRequests int    `json:"minRequests,omitzero"` // a smaller sample is inconclusive

	// Success and Failure evaluate the value. If only one is set, the other is its opposite. A value that matches
	// neither is inconclusive. Both may be empty only without Prometheus.
	Success Threshold `json:"success,omitempty"`
	Failure Threshold `json:"failure,omitempty"`

	Interval     Duration `json:"interval"`              // before the first measurement, and between measurements
	Timeout      Duration `json:"timeout"`               // of one measurement
	Count        int      `json:"count"`                 // of measurements
	FailureLimit int      `json:"failureLimit,omitzero"` // more failures roll the new version back
	// InconclusiveLimit is how many inconclusive measurements are tolerated before the rollout waits for an operator.
	InconclusiveLimit int `json:"inconclusiveLimit,omitzero"`
}

// TasksWord is a placeholder in a query. It expands to a regular expression for the addresses of the measured tasks,
// with or without a port, which matches the instance label of most scrapes.
const TasksWord = "{{tasks}}"

// Threshold compares a value with a number, as in "< 0.05", or with a multiple of the same measurement of the stable
// version, as in "<= 1.2 * stable".
type Threshold string

// Parts returns the comparison, the number as written, and whether it is a factor of the stable version's value. ok
// reports whether the threshold has this form. The caller must parse the number.
func (t Threshold) Parts() (comparison, number string, stable, ok bool) {
	text := strings.TrimSpace(string(t))
	for _, comparison = range []string{"<=", ">=", "==", "!=", "<", ">"} {
		rest, found := strings.CutPrefix(text, comparison)
		if !found {
			continue
		}
		number = strings.TrimSpace(rest)
		if number == "stable" {
			return comparison, "1", true, true
		}
		factor, stable := strings.CutSuffix(number, "stable")
		if stable {
			factor, ok = strings.CutSuffix(strings.TrimSpace(factor), "*")
			return comparison, strings.TrimSpace(factor), true, ok
		}
		return comparison, number, false, number != ""
	}
	return "", "", false, false
}

// Relative reports whether the stable version must be measured too.
func (m *Metric) Relative() bool {
	for _, c := range []Threshold{m.Success, m.Failure} {
		if _, _, stable, _ := c.Parts(); stable {
			return true
		}
	}
	return false
}

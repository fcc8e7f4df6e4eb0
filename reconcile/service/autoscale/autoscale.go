// Package autoscale computes the replica count of a service from its metrics.
//
// The leader measures each metric ([Sample]) and calls [Next] with the current count, its recent
// changes and the [Memory] from the previous call. Next returns the new count and the reason for it.
//
// The formula, tolerance, stabilization windows and rate limits follow the Kubernetes
// HorizontalPodAutoscaler (kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale), with one
// difference. An unready task also counts as a missing sample when scaling down, because scaling down
// removes the highest slots rather than the unready tasks.
package autoscale

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// tolerance is the relative deviation from the target that causes no scaling.
const tolerance = 0.1

// reportAfterFailures is the number of consecutive failed measurements after which they are reported.
const reportAfterFailures = 3

// Sample is one measurement of a metric.
type Sample struct {
	Sum     float64 // over all measured tasks, or the value for the whole service
	Missing int     // tasks that are unready or have no value
	Trouble string  // why the measurement failed; empty on success
}

// Memory is the state that the leader keeps between calls of [Next]. A new leader starts with the zero
// value, which treats the current count as the latest recommendation.
type Memory struct {
	Advice   []Advice // recommendations within the stabilization windows, oldest first
	Failures int      // consecutive calls with a failed measurement
	Trouble  string   // the last error
	Same     int      // consecutive calls with that same error
}

// Advice is a recommended count, before stabilization and rate limits.
type Advice struct {
	At    time.Time
	Count int
}

// Input is the argument of [Next]. All times are log times.
type Input struct {
	Policy  *manifest.Autoscale
	Count   int                 // the current desired count
	Changes []state.ScaleChange // recent changes of Count, oldest first
	Memory  Memory              // from the previous call
	Samples []Sample            // one for each metric of the policy, in order
	Now     time.Time
}

// Output is the result of [Next].
type Output struct {
	Count   int    // the new desired count
	Why     string // the measurement that determined it
	Trouble string // the last error, after repeated failures
	Lasting bool   // Trouble has not changed for several calls
	Memory  Memory
}

// Next returns the desired count. It never scales down by metrics while one of them is failing.
func Next(in Input) Output {
	policy := in.Policy
	if n := min(max(in.Count, policy.Min), policy.Max); n != in.Count {
		return Output{
			Count:  n,
			Why:    fmt.Sprintf("the allowed range changed to %d-%d tasks", policy.Min, policy.Max),
			Memory: Memory{Failures: in.Memory.Failures},
		}
	}
	out := Output{Count: in.Count, Memory: Memory{Advice: in.Memory.Advice}}
	if out.Memory.Advice == nil {
		out.Memory.Advice = []Advice{{in.Now, in.Count}}
	}
	want, hasProposal, failure := policy.Min, len(policy.Metrics) == 0, ""
	if hasProposal {
		out.Why = "no metric requires more than the minimum"
	}
	for i := range policy.Metrics {
		m, s := &policy.Metrics[i], in.Samples[i]
		if s.Trouble != "" {
			failure = fmt.Sprintf("%s cannot be measured: %s", m.Name(), s.Trouble)
			continue
		}
		if n, why := proposeCount(m, s, in.Count); !hasProposal || n > want {
			want, out.Why, hasProposal = n, why, true
		}
	}
	if failure != "" {
		out.recordFailure(in.Memory, failure)
	}
	// The failing metric might require more tasks than the others.
	unsafeScaleDown := failure != "" && want < in.Count
	if !hasProposal || unsafeScaleDown {
		return out
	}
	want = min(max(want, policy.Min), policy.Max)
	window := max(policy.Up.Stabilization, policy.Down.Stabilization)
	out.Memory.Advice = append(recentAdvice(out.Memory.Advice, in.Now, window), Advice{in.Now, want})
	out.Count = limitRate(in, stabilizeCount(in, out.Memory.Advice))
	if out.Count != want && len(policy.Metrics) > 0 {
		out.Why += fmt.Sprintf(" requires %d", want)
	}
	return out
}

// recordFailure counts a failed measurement and reports it once failures persist.
func (out *Output) recordFailure(previous Memory, failure string) {
	out.Memory.Failures, out.Memory.Trouble, out.Memory.Same = previous.Failures+1, failure, 1
	if failure == previous.Trouble {
		out.Memory.Same += previous.Same
	}
	if out.Memory.Failures >= reportAfterFailures {
		out.Trouble, out.Lasting = failure, out.Memory.Same >= reportAfterFailures
	}
}

// proposeCount returns the count that one metric requires, ceil(count × value / target), and the reason.
func proposeCount(m *manifest.ScaleMetric, s Sample, count int) (int, string) {
	perTask := s.Sum
	if counted := count - s.Missing; !m.Average && counted > 0 {
		perTask /= float64(counted)
	}
	why := fmt.Sprintf("%s %s of %s", m.Name(), m.Amount(perTask), m.Target)
	goal, err := m.Goal()
	if err != nil { // unreachable: admission validates the target
		return count, why
	}
	if count == 0 { // there is no per-task value
		return ceil(s.Sum / goal), why
	}
	ratio := perTask / goal
	if isWithinTolerance(ratio) {
		return count, why
	}
	need := ratio * float64(count-s.Missing) // when scaling up, unmeasured tasks count as idle
	if ratio < 1 {
		need += float64(s.Missing) // when scaling down, they count as exactly on target
	}
	adjusted := need / float64(count)
	reversesDirection := (adjusted < 1) != (ratio < 1)
	if isWithinTolerance(adjusted) || reversesDirection {
		return count, why
	}
	return ceil(need), why
}

func isWithinTolerance(ratio float64) bool { return ratio >= 1-tolerance && ratio <= 1+tolerance }

// ceil rounds up, ignoring floating-point error.
func ceil(x float64) int {
	const most = 1 << 30
	n := int(min(x, most))
	if float64(n) < x-1e-9 {
		n++
	}
	return n
}

// recentAdvice returns the recommendations within a window.
func recentAdvice(all []Advice, now time.Time, window manifest.Duration) []Advice {
	var out []Advice
	for _, a := range all {
		if a.At.After(now.Add(-window.Std())) {
			out = append(out, a)
		}
	}
	return out
}

// stabilizeCount returns the smallest change that all recommendations in the window agree on.
func stabilizeCount(in Input, advice []Advice) int {
	now := advice[len(advice)-1].Count
	up, down := now, now
	for _, a := range recentAdvice(advice, in.Now, in.Policy.Up.Stabilization) {
		up = min(up, a.Count)
	}
	for _, a := range recentAdvice(advice, in.Now, in.Policy.Down.Stabilization) {
		down = max(down, a.Count)
	}
	return min(max(in.Count, up), down)
}

// limitRate returns the count closest to want that the rate limits allow.
func limitRate(in Input, want int) int {
	switch {
	case want > in.Count:
		r := in.Policy.Up
		initial := in.Count - netChange(in.Changes, in.Now, r.Period)
		most := max(initial+r.Tasks, ceil(float64(initial)*(1+float64(r.Percent)/100)), 1) // a percentage of 0 is 0
		return min(want, max(most, in.Count))
	case want < in.Count:
		r := in.Policy.Down
		initial := in.Count - netChange(in.Changes, in.Now, r.Period)
		least := min(initial-r.Tasks, int(float64(initial)*(1-float64(r.Percent)/100)))
		return max(want, min(least, in.Count))
	}
	return want
}

// netChange sums the changes of the count within a period.
func netChange(all []state.ScaleChange, now time.Time, period manifest.Duration) int {
	n := 0
	for _, c := range all {
		if c.At.After(now.Add(-period.Std())) {
			n += c.By
		}
	}
	return n
}

package manifest

import (
	"cmp"
	"strconv"
	"strings"
	"time"
)

// Autoscale adjusts the number of a service's tasks to measurements (x-gitops: autoscale). Replicas is then only the
// initial number. The formula, the limits and their defaults follow Kubernetes' HorizontalPodAutoscaler.
type Autoscale struct {
	Min int `json:"min"` // 0 only if no metric is measured at the tasks
	Max int `json:"max"`
	// Metrics each recommend a number of tasks, and the largest wins. Without metrics, there are Min tasks.
	Metrics  []ScaleMetric `json:"metrics,omitempty"`
	Interval Duration      `json:"interval"`
	Up       ScaleRule     `json:"up"`
	Down     ScaleRule     `json:"down"`
	Schedule []ScaleTime   `json:"schedule,omitempty"`
}

// ScaleTime sets other bounds from each tick of a cron expression until the next tick of another one, like the
// scheduled actions of AWS Auto Scaling.
type ScaleTime struct {
	Cron     string `json:"cron"`
	TimeZone string `json:"timeZone,omitempty"` // such as Europe/Berlin; empty = UTC
	Min      int    `json:"min"`
	Max      int    `json:"max"`
}

// Bounds returns the smallest and the largest number of tasks over all schedules.
func (a *Autoscale) Bounds() (least, most int) {
	least, most = a.Min, a.Max
	for _, t := range a.Schedule {
		least, most = min(least, t.Min), max(most, t.Max)
	}
	return least, most
}

// ScaleRule limits how fast the number of tasks changes in one direction.
type ScaleRule struct {
	Stabilization Duration `json:"stabilization"` // the smallest change recommended in this window applies
	// Within a Period, the number may change by Tasks, or by Percent of the number at its start, whichever is more.
	Tasks   int      `json:"tasks,omitzero"`
	Percent int      `json:"percent,omitzero"`
	Period  Duration `json:"period"`
}

// The defaults of the HorizontalPodAutoscaler's behavior and of its polling interval.
const (
	DefaultScaleInterval = Duration(15 * time.Second)
	DefaultScalePeriod   = Duration(15 * time.Second)
	DefaultScaleDown     = Duration(5 * time.Minute) // stabilization
)

// The default rules for scaling up and down.
var (
	DefaultUp   = ScaleRule{Tasks: 4, Percent: 100, Period: DefaultScalePeriod}
	DefaultDown = ScaleRule{Stabilization: DefaultScaleDown, Percent: 100, Period: DefaultScalePeriod}
)

// Resource is what a task uses of its node.
type Resource string

// The resources that a service can be scaled by.
const (
	ResourceCPU    Resource = "cpu"
	ResourceMemory Resource = "memory"
	// ResourceRequests is the number of HTTP requests that a task receives per second.
	ResourceRequests Resource = "requests"
)

// Summed reports whether the resource is a cumulative counter, so that a rate needs two samples.
func (r Resource) Summed() bool { return r == ResourceCPU || r == ResourceRequests }

// ScaleMetric is a number that a service is scaled by. Exactly one of Resource, Query and HTTP is set.
type ScaleMetric struct {
	Resource Resource `json:"resource,omitempty"` // used or served by each task

	Prometheus string `json:"prometheus,omitempty"` // base URL of a Prometheus server
	Query      string `json:"query,omitempty"`      // PromQL that gives one number
	// Auth applies to Prometheus.
	Auth QueryAuth `json:"auth,omitzero"`

	HTTP string `json:"http,omitempty"` // URL that returns JSON; its host may be a service of the stack
	JSON string `json:"json,omitempty"` // a number in the response, such as queue.depth or workers.0.busy

	// Target is the desired value per task: cores such as 0.5, memory such as 300MiB, requests per second, or the
	// metric's own unit. A percentage such as 50% refers to the task's reservation, or else to its limit.
	Target string `json:"target"`
	// Average is set if Query or HTTP yields a value per task, such as a latency, instead of a total.
	Average bool `json:"average,omitzero"`
}

// Name returns the display name of the metric.
func (m *ScaleMetric) Name() string {
	switch {
	case m.Resource != "":
		return string(m.Resource)
	case m.Query != "":
		return "query"
	case m.JSON != "":
		return m.JSON
	}
	return "http"
}

// Service returns the host of HTTP, which may be a service of the stack, or "".
func (m *ScaleMetric) Service() string {
	_, rest, _ := strings.Cut(m.HTTP, "://")
	host, _, _ := strings.Cut(rest, "/")
	host, _, _ = strings.Cut(host[strings.LastIndexByte(host, '@')+1:], ":")
	return host
}

// OfTasks reports whether the metric is measured at each task of the service that it scales.
func (m *ScaleMetric) OfTasks(service string) bool { return m.Resource != "" || m.Service() == service }

// Percent reports whether the target is a percentage of a task's reservation or limit.
func (m *ScaleMetric) Percent() bool { return strings.HasSuffix(m.Target, "%") }

// Goal returns the target as a number: a percentage, cores, bytes, or the metric's own unit. It is positive for an
// accepted metric.
func (m *ScaleMetric) Goal() (float64, error) {
	if m.Resource == ResourceMemory && !m.Percent() {
		var b Bytes
		err := b.UnmarshalText([]byte(m.Target))
		return float64(b), err
	}
	return strconv.ParseFloat(strings.TrimSuffix(m.Target, "%"), 64)
}

// Amount formats a value of the metric like its target.
func (m *ScaleMetric) Amount(value float64) string {
	switch {
	case m.Percent():
		return strconv.FormatFloat(value, 'f', 0, 64) + "%"
	case m.Resource == ResourceMemory:
		return strconv.FormatFloat(value/(1<<20), 'f', 0, 64) + "MiB"
	}
	return strconv.FormatFloat(value, 'g', 4, 64)
}

// Granted returns how much of a resource each task can rely on, in cores or bytes: the reservations of its containers,
// or else their limits. lacks names a container that has neither. Init containers do not count, because they have
// exited before anything is measured.
func (s *Service) Granted(r Resource) (amount float64, lacks string) {
	for i := range s.Containers {
		if s.Containers[i].InitContainer {
			continue
		}
		c := &s.Containers[i].Resources
		own := float64(cmp.Or(c.ReserveMemory, c.Memory))
		if r == ResourceCPU {
			own = float64(cmp.Or(c.ReserveCPU, c.CPU)) / 1e9
		}
		if own <= 0 {
			return 0, s.Containers[i].Name
		}
		amount += own
	}
	return amount, ""
}

package manifest

import (
	"cmp"
	"strconv"
	"strings"
	"time"
)

// Autoscale has the number of a service's tasks follow what is measured (x-gitops: autoscale). Replicas is then only the number to begin with. The formula, the limits and
// their defaults are those of Kubernetes' HorizontalPodAutoscaler.
type Autoscale struct {
	Min      int           `json:"min"` // 0 only where no metric is measured at the tasks themselves
	Max      int           `json:"max"`
	Metrics  []ScaleMetric `json:"metrics,omitempty"` // the one that asks for most tasks wins; where there is none, there are Min tasks
	Interval Duration      `json:"interval"`
	Up       ScaleRule     `json:"up"`
	Down     ScaleRule     `json:"down"`
	Schedule []ScaleTime   `json:"schedule,omitempty"`
}

// ScaleTime gives a service other bounds from each tick of a cron line on, until the next tick of another one. Scheduled actions of AWS' Auto Scaling do the same.
type ScaleTime struct {
	Cron     string `json:"cron"`
	TimeZone string `json:"timeZone,omitempty"` // as Europe/Berlin; empty = UTC
	Min      int    `json:"min"`
	Max      int    `json:"max"`
}

// Bounds are the fewest and the most tasks that there may be at any time.
func (a *Autoscale) Bounds() (least, most int) {
	least, most = a.Min, a.Max
	for _, t := range a.Schedule {
		least, most = min(least, t.Min), max(most, t.Max)
	}
	return least, most
}

// ScaleRule bounds how fast the number of tasks changes in one direction.
type ScaleRule struct {
	Stabilization Duration `json:"stabilization"` // of all that was asked for in that time, the least change is made
	// Within a Period there may be Tasks more or fewer than at its begin, or Percent of what there were then, whichever is more.
	Tasks   int      `json:"tasks,omitzero"`
	Percent int      `json:"percent,omitzero"`
	Period  Duration `json:"period"`
}

// What holds where nobody says it: the defaults of the HorizontalPodAutoscaler's behavior, and of the pause between its looks.
const (
	DefaultScaleInterval = Duration(15 * time.Second)
	DefaultScalePeriod   = Duration(15 * time.Second)
	DefaultScaleDown     = Duration(5 * time.Minute) // stabilization
)

// Defaults of the two directions.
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
	// ResourceRequests are the HTTP requests that a task gets in a second.
	ResourceRequests Resource = "requests"
)

// Summed says whether a task is known by what it had of the resource in all, so that it takes two looks to say how much it has at a time.
func (r Resource) Summed() bool { return r == ResourceCPU || r == ResourceRequests }

// ScaleMetric is a number that a service is scaled by. Exactly one of Resource, Query and HTTP is set.
type ScaleMetric struct {
	Resource Resource `json:"resource,omitempty"` // used or served by each task

	Prometheus string `json:"prometheus,omitempty"` // base URL of a Prometheus server
	Query      string `json:"query,omitempty"`      // PromQL that gives one number
	// Auth applies to Prometheus.
	Auth QueryAuth `json:"auth,omitzero"`

	HTTP string `json:"http,omitempty"` // URL that answers with JSON; its host may be a service of the stack
	JSON string `json:"json,omitempty"` // the number in the answer, as queue.depth or workers.0.busy

	// Target is what each task is to have of the number: cores, as 0.5, an amount of memory, as 300MiB, requests in a second, or what the number counts. 50% is a part of what the task reserves, or
	// else may use.
	Target  string `json:"target"`
	Average bool   `json:"average,omitzero"` // Query and HTTP: the number is not one for all tasks together, but what each of them has, as a latency
}

// Name is what people call the metric.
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

// Service is the host of HTTP, where that may be a service of the stack; empty = it is none.
func (m *ScaleMetric) Service() string {
	_, rest, _ := strings.Cut(m.HTTP, "://")
	host, _, _ := strings.Cut(rest, "/")
	host, _, _ = strings.Cut(host[strings.LastIndexByte(host, '@')+1:], ":")
	return host
}

// OfTasks says whether the metric is measured at each task of the service that it scales.
func (m *ScaleMetric) OfTasks(service string) bool { return m.Resource != "" || m.Service() == service }

// Percent says whether the target is a part of what a task reserves, or else may use.
func (m *ScaleMetric) Percent() bool { return strings.HasSuffix(m.Target, "%") }

// Goal is the target as a number: a percentage, cores, bytes, or what the number counts. It is above 0 where the metric was accepted.
func (m *ScaleMetric) Goal() (float64, error) {
	if m.Resource == ResourceMemory && !m.Percent() {
		var b Bytes
		err := b.UnmarshalText([]byte(m.Target))
		return float64(b), err
	}
	return strconv.ParseFloat(strings.TrimSuffix(m.Target, "%"), 64)
}

// Amount writes a value of the metric as its target is written.
func (m *ScaleMetric) Amount(value float64) string {
	switch {
	case m.Percent():
		return strconv.FormatFloat(value, 'f', 0, 64) + "%"
	case m.Resource == ResourceMemory:
		return strconv.FormatFloat(value/(1<<20), 'f', 0, 64) + "MiB"
	}
	return strconv.FormatFloat(value, 'g', 4, 64)
}

// Granted is what each task can count on of a resource, in cores or bytes: what its containers reserve, or else may use. lacks names a container that has neither.
// Init containers have ended when there is something to measure: they don't count.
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

// autoscale checks that there are tasks that can come and go, and something to measure them by.
func (v *validator) autoscale(s *Service) {
	a := s.Autoscale
	if a == nil {
		return
	}
	_, most := a.Bounds()
	refuse := func(format string, args ...any) { v.add("autoscale", s.Name, s.Name+".autoscale", format, args...) }
	switch {
	case s.Schedule != nil:
		refuse("a scheduled job cannot be autoscaled; remove autoscale or schedule")
		return
	case s.Job():
		refuse("a job cannot be autoscaled; remove autoscale")
		return
	case s.Mode != Replicated:
		refuse("mode %s runs one task per node; remove autoscale or mode", s.Mode)
		return
	case s.FixedAddress() && most > 1:
		refuse("replicas cannot share a fixed address; remove ipv4_address or autoscale")
	case s.Main().ContainerName != "" && most > 1:
		refuse("replicas cannot share a name; remove container_name or autoscale")
	}
	for i := range a.Metrics {
		m := &a.Metrics[i]
		if m.Resource == ResourceRequests && s.NetworkMode != "" {
			refuse("requests cannot be counted with network_mode: %s; remove network_mode or use a query",
				s.NetworkMode)
		}
		if m.Resource == "" {
			continue
		}
		if _, lacks := s.Granted(m.Resource); m.Percent() && lacks != "" {
			refuse("%s is a percentage of the reservation or limit, and %s has neither; "+
				"set deploy.resources.reservations or use an absolute amount", m.Resource, lacks)
		}
	}
}

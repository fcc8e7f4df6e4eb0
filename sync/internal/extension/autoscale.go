package extension

import (
	"cmp"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// autoscale scales a service by metrics. A single metric may be written inline.
type autoscale struct {
	Min *int `yaml:"min" min:"0" max:"10000" doc:"Minimum number of tasks. Default 1."`
	Max int  `yaml:"max" min:"1" max:"10000" doc:"Maximum number of tasks. Required."`

	scaleMetric `yaml:",inline"`

	Metrics  []*scaleMetric `yaml:"metrics" doc:"Several metrics. The highest task count wins."`
	Interval string         `yaml:"interval" doc:"Time between measurements. Default 15s."`
	Up       *scaleRule     `yaml:"up" doc:"Limits for scaling up. Default: 4 tasks or 100 percent per 15s, without stabilization."`
	Down     *scaleRule     `yaml:"down" doc:"Limits for scaling down. Default: 100 percent per 15s, with 5m of stabilization."`
	Schedule []*scaleTime   `yaml:"schedule" doc:"Bounds that change over time."`
}

// scaleTime changes the bounds from a point in time. Omitted fields keep their usual value.
type scaleTime struct {
	Cron     string `yaml:"cron" doc:"Cron expression from which these bounds apply."`
	TimeZone string `yaml:"timezone" doc:"Time zone. Default UTC."`
	Min      *int   `yaml:"min" min:"0" max:"10000" doc:"Default: autoscale.min."`
	Max      int    `yaml:"max" min:"1" max:"10000" doc:"Default: autoscale.max."`
}

type scaleMetric struct {
	CPU        yamlfile.Scalar `yaml:"cpu" doc:"Target per task: CPUs, or a percentage of the reservation (else the limit)."`
	Memory     yamlfile.Scalar `yaml:"memory" doc:"Target per task: a size, or a percentage of the reservation (else the limit)."`
	Requests   yamlfile.Scalar `yaml:"requests" doc:"Target HTTP requests per second per task."`
	Prometheus string          `yaml:"prometheus" doc:"URL of a Prometheus server."`
	Query      string          `yaml:"query" doc:"PromQL query that returns one number."`
	HTTP       string          `yaml:"http" doc:"URL that returns JSON. The host may be a service in this stack."`
	JSON       string          `yaml:"json" doc:"Path of the number in the HTTP response, such as queue.depth."`
	Target     yamlfile.Scalar `yaml:"target" doc:"Target value per task for query and http."`
	Average    bool            `yaml:"average" doc:"The value is already an average per task, not a total."`

	TokenSecret string `yaml:"tokenSecret" doc:"Top-level secret with a bearer token for Prometheus."`
	CASecret    string `yaml:"caSecret" doc:"Top-level secret with the CA certificates of Prometheus."`
}

// scaleRule limits scaling in one direction.
type scaleRule struct {
	Stabilization string `yaml:"stabilization" doc:"How long a recommendation must hold before it is applied, up to 1h."`
	Tasks         int    `yaml:"tasks" min:"1" max:"10000" doc:"Maximum change per period, in tasks."`
	Percent       int    `yaml:"percent" min:"1" max:"10000" doc:"Maximum change per period, in percent. The larger of the two limits applies."`
	Period        string `yaml:"period" doc:"Period of the rate limit."`
}

// applyAutoscale converts the autoscaling of a service.
func (c *Converter) applyAutoscale(s *manifest.Service, in *autoscale) {
	if in == nil {
		return
	}
	r := c.newFieldReader(s.Name, "autoscale", "services", s.Name, Key, "autoscale")
	out := &manifest.Autoscale{
		Min: 1, Max: in.Max,
		Interval: r.interval("interval", in.Interval, manifest.DefaultScaleInterval),
		Up:       r.readScaleRule("up", in.Up, manifest.DefaultUp),
		Down:     r.readScaleRule("down", in.Down, manifest.DefaultDown),
	}
	if in.Min != nil {
		out.Min = *in.Min
	}
	switch {
	case in.Max == 0:
		r.refuse("", "autoscale has no max; set the maximum number of tasks")
	case out.Max < out.Min:
		r.refuse("max", "max (%d) is less than min (%d); raise max or lower min", out.Max, out.Min)
	}
	switch own := in.scaleMetric != (scaleMetric{}); {
	case own && len(in.Metrics) > 0:
		r.refuse("metrics", "autoscale has both an inline metric and metrics; move the inline metric into the list")
	case own:
		out.Metrics = append(out.Metrics, r.readScaleMetric(&in.scaleMetric))
	case len(in.Metrics)+len(in.Schedule) == 0:
		r.refuse("", "autoscale has no metric; add cpu: 50%%, memory: 80%%, requests: 100, query, http or schedule")
	}
	for i, m := range in.Metrics {
		at := r.below("metrics", strconv.Itoa(i))
		if m == nil {
			m = &scaleMetric{}
		}
		out.Metrics = append(out.Metrics, at.readScaleMetric(m))
	}
	for i, t := range in.Schedule {
		out.Schedule = append(out.Schedule, r.readScaleTime(i, t, out))
	}
	least, _ := out.Bounds()
	for i := range out.Metrics {
		if m := &out.Metrics[i]; least == 0 && (m.OfTasks(s.Name) || m.Average) {
			r.refuse("min", "with min: 0 the service cannot scale up again, because %s is measured on its tasks; "+
				"set min: 1, or use a query or another service's http endpoint", m.Name())
			break
		}
	}
	if s.Replicas != 1 && s.Mode == manifest.Replicated {
		c.Notice(s.Name, "deploy.replicas", "replicas is only the initial count, because autoscale is set")
	}
	s.Replicas, s.Autoscale = min(max(s.Replicas, out.Min), max(out.Max, out.Min)), out
}

// readScaleTime reads an entry of the schedule.
func (r *fieldReader) readScaleTime(i int, in *scaleTime, usual *manifest.Autoscale) manifest.ScaleTime {
	at := r.below("schedule", strconv.Itoa(i))
	if in == nil {
		in = &scaleTime{}
	}
	out := manifest.ScaleTime{Cron: in.Cron, TimeZone: in.TimeZone, Min: usual.Min, Max: cmp.Or(in.Max, usual.Max)}
	if in.Min != nil {
		out.Min = *in.Min
	}
	if err := cron.Check(in.Cron, in.TimeZone); err != nil {
		at.refuse("", "schedule: %v", err)
	}
	if out.Max < out.Min {
		at.refuse("", "max (%d) is less than min (%d) in this schedule entry; set both", out.Max, out.Min)
	}
	return out
}

// readScaleRule converts the limits of one direction. Setting tasks or percent replaces both defaults.
func (r *fieldReader) readScaleRule(key string, in *scaleRule, out manifest.ScaleRule) manifest.ScaleRule {
	if in == nil {
		return out
	}
	at := r.below(key)
	if in.Tasks > 0 || in.Percent > 0 {
		out.Tasks, out.Percent = in.Tasks, in.Percent
	}
	out.Period = at.interval("period", in.Period, out.Period)
	if in.Stabilization != "" {
		d, err := time.ParseDuration(in.Stabilization)
		if err != nil || d < 0 || d > time.Hour { // as in Kubernetes
			at.refuse("stabilization",
				"stabilization is %q; use a duration from 0s to 1h, such as 5m", in.Stabilization)
		}
		out.Stabilization = manifest.Duration(max(d, 0))
	}
	return out
}

// readScaleMetric converts one metric that a service is scaled by.
func (r *fieldReader) readScaleMetric(in *scaleMetric) manifest.ScaleMetric {
	m := manifest.ScaleMetric{
		Prometheus: strings.TrimSuffix(in.Prometheus, "/"), Query: in.Query, HTTP: in.HTTP, JSON: in.JSON,
		Target: string(in.Target), Average: in.Average,
	}
	m.Auth = r.queryAuth(m.Prometheus, in.TokenSecret, in.CASecret)
	kinds := setOptions(
		option{"cpu", in.CPU != ""}, option{"memory", in.Memory != ""}, option{"requests", in.Requests != ""},
		option{"query", in.Query != "" || in.Prometheus != ""}, option{"http", in.HTTP != ""},
	)
	switch {
	case len(kinds) == 0:
		r.refuse("", "the metric is empty; set cpu: 50%%, memory: 80%%, requests: 100, or a target with query or http")
		return m
	case len(kinds) > 1:
		r.refuse(kinds[1], "%s are separate metrics; list each under metrics (the highest task count wins)",
			strings.Join(kinds, " and "))
		return m
	}
	switch kinds[0] {
	case "requests":
		m.Resource, m.Target = manifest.ResourceRequests, string(in.Requests)
	case "cpu":
		m.Resource, m.Target = manifest.ResourceCPU, string(in.CPU)
	case "memory":
		m.Resource, m.Target = manifest.ResourceMemory, string(in.Memory)
		if n, err := bytesize.Parse(m.Target); err == nil {
			m.Target = n.String()
		}
	default:
		r.checkRemoteMetric(in, &m)
	}
	if m.Resource != "" && (in.Target != "" || in.JSON != "" || in.Average) {
		r.refuse("",
			"target, json and average apply only to query and http; set the target of %s directly, as in %s: %s",
			kinds[0], kinds[0],
			map[string]string{"cpu": "50%", "memory": "50%", "requests": "100"}[kinds[0]])
	}
	allowsPercent := m.Resource == manifest.ResourceCPU || m.Resource == manifest.ResourceMemory
	switch goal, err := m.Goal(); {
	case err == nil && goal > 0 && !math.IsInf(goal, 0) && (allowsPercent || !m.Percent()):
		if m.Resource == manifest.ResourceCPU && !m.Percent() && goal >= 10 {
			r.refuse("cpu", "cpu is %s cores for each task; did you mean %s%%?", m.Target, m.Target)
		}
		// Every program uses more than 1 MiB, so the service would always scale to its maximum.
		if m.Resource == manifest.ResourceMemory && !m.Percent() && goal < 1<<20 {
			r.refuse("memory",
				"memory is %q, less than 1 MiB per task; use a percentage such as 80%% or a size such as 300m",
				in.Memory)
		}
	case m.Resource == manifest.ResourceRequests:
		r.refuse(kinds[0],
			"requests is %q; use the target number of HTTP requests per second per task, such as 100", m.Target)
	case allowsPercent:
		r.refuse(kinds[0],
			"%s is %q; use the target per task: a positive percentage such as 50%%, or an amount such as %s",
			kinds[0], m.Target,
			map[string]string{"cpu": "0.5 (cores)", "memory": "300m"}[kinds[0]])
	default:
		r.refuse("target", "target is %q; use a positive target value per task", m.Target)
	}
	return m
}

// checkRemoteMetric validates a metric that comes from Prometheus or an HTTP endpoint.
func (r *fieldReader) checkRemoteMetric(in *scaleMetric, m *manifest.ScaleMetric) {
	if in.HTTP == "" {
		r.checkPrometheus(m.Prometheus, m.Query)
	} else if u, err := url.Parse(in.HTTP); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		r.refuse("http", "http is %q; use a URL that returns JSON, "+
			"such as http://queue:8080/stats (the host may be a service in this stack)", in.HTTP)
	} else if in.JSON == "" {
		r.refuse("", "http requires json; set it to the path of the number in the response, such as queue.depth")
	}
	if in.JSON != "" && in.HTTP == "" {
		r.refuse("json", "json requires http; add http: http://queue:8080/stats, or remove json")
	}
}

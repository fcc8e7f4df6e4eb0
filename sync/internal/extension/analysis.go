package extension

import (
	"cmp"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// metric is one measurement of a rollout analysis.
type metric struct {
	Name string `yaml:"name" doc:"Name in reports. Default: the kind of measurement."`

	HTTP string   `yaml:"http" doc:"Path to request from each new task, such as /healthz."`
	JSON string   `yaml:"json" doc:"Path of the number in the HTTP response, such as queue.depth."`
	TCP  bool     `yaml:"tcp" doc:"Connect to each new task."`
	Port int      `yaml:"port" min:"1" max:"65535" doc:"Container port for http and tcp."`
	Exec []string `yaml:"exec" doc:"Command to run in each new task. It must exit with 0."`

	Prometheus string `yaml:"prometheus" doc:"URL of a Prometheus server."`
	Query      string `yaml:"query" doc:"PromQL query that returns one number. {{tasks}} matches the addresses of the measured tasks."`

	Traffic     string `yaml:"traffic" enum:"successRate p50 p90 p95 p99" doc:"Measure the requests on the service's routes: a ratio from 0 to 1, or a latency in seconds."`
	MinRequests int    `yaml:"minRequests" min:"1" max:"100000000" doc:"Requests that a traffic measurement needs to be conclusive. Default 100."`

	TokenSecret string `yaml:"tokenSecret" doc:"Top-level secret with a bearer token for Prometheus."`
	CASecret    string `yaml:"caSecret" doc:"Top-level secret with the CA certificates of Prometheus."`

	Success string `yaml:"success" doc:"Condition for success, such as < 0.05 or <= 1.2 * stable."`
	Failure string `yaml:"failure" doc:"Condition for failure."`

	Interval          string `yaml:"interval" doc:"Time between measurements. Default 10s."`
	Timeout           string `yaml:"timeout" doc:"Time limit of one measurement. Default 10s."`
	Count             int    `yaml:"count" min:"1" max:"10000" doc:"Number of measurements. Default 5."`
	FailureLimit      int    `yaml:"failureLimit" min:"0" max:"10000" doc:"Failures tolerated before rolling back. Default 0."`
	InconclusiveLimit int    `yaml:"inconclusiveLimit" min:"0" max:"10000" doc:"Inconclusive measurements tolerated before pausing. Default 0."`
}

// Defaults of a metric.
const (
	metricInterval = manifest.Duration(10 * time.Second)
	metricTimeout  = manifest.Duration(10 * time.Second)
	metricCount    = 5
)

// convertAnalysis converts the metrics of a step. path leads from the rollout to the list.
func (c *Converter) convertAnalysis(service string, list []*metric, path ...string) []manifest.Metric {
	var out []manifest.Metric
	for i, in := range list {
		if in == nil {
			in = &metric{}
		}
		at := append(append([]string{}, path...), strconv.Itoa(i))
		m := fieldReader{c: c, service: service, rule: "analysis", path: at}
		m.locate = func(path []string) manifest.Pos { return c.rolloutPos(service, path...) }
		out = append(out, m.readMetric(in))
	}
	return out
}

func (r *fieldReader) readMetric(in *metric) manifest.Metric {
	m := manifest.Metric{
		Name: in.Name, HTTP: in.HTTP, JSON: in.JSON, TCP: in.TCP, Port: uint16(in.Port), Exec: in.Exec,
		Prometheus: strings.TrimSuffix(in.Prometheus, "/"), Query: in.Query,
		Success: manifest.Threshold(in.Success), Failure: manifest.Threshold(in.Failure),
		Interval: r.interval("interval", in.Interval, metricInterval),
		Timeout:  r.interval("timeout", in.Timeout, metricTimeout),
		Count:    in.Count, FailureLimit: in.FailureLimit, InconclusiveLimit: in.InconclusiveLimit,
	}
	if m.Count == 0 {
		m.Count = metricCount
	}
	r.readTrafficMetric(in, &m)
	kinds := setOptions(
		option{m.Traffic, m.Traffic != ""}, option{"http " + m.HTTP, m.HTTP != ""},
		option{fmt.Sprintf("tcp %d", m.Port), m.TCP}, option{"exec", len(m.Exec) > 0},
		option{"prometheus", m.Prometheus != ""},
	)
	if len(kinds) != 1 {
		r.refuse("", "an analysis entry needs exactly one of http (with port), tcp (with port), exec, "+
			"traffic, or prometheus (with query)")
		return m
	}
	if m.Name == "" {
		m.Name = kinds[0]
	}
	r.checkSource(&m)
	m.Auth = r.queryAuth(m.Prometheus, in.TokenSecret, in.CASecret)
	r.checkThresholds(&m)
	if m.FailureLimit >= m.Count {
		r.refuse("failureLimit",
			"failureLimit %d cannot be exceeded in %d measurements; lower failureLimit or raise count",
			m.FailureLimit, m.Count)
	}
	return m
}

// readTrafficMetric reads the keys of the built-in analysis.
func (r *fieldReader) readTrafficMetric(in *metric, m *manifest.Metric) {
	if in.Traffic != "" {
		m.Traffic, m.MinRequests = in.Traffic, cmp.Or(in.MinRequests, defaultMinRequests)
	} else if in.MinRequests != 0 {
		r.refuse("minRequests", "minRequests applies only to traffic; remove it")
	}
}

// checkSource checks where the value comes from.
func (r *fieldReader) checkSource(m *manifest.Metric) {
	overNetwork := m.HTTP != "" || m.TCP
	switch {
	case m.HTTP != "" && !strings.HasPrefix(m.HTTP, "/"):
		r.refuse("http",
			"http is %q; use only the path, such as /healthz (each new task is requested at its own address)", m.HTTP)
	case overNetwork && m.Port == 0:
		r.refuse("", "%s has no port; set port to the one that the tasks listen on", m.Name)
	case !overNetwork && m.Port != 0:
		r.refuse("port", "port applies only to http and tcp; remove it")
	case m.JSON != "" && m.HTTP == "":
		r.refuse("json", "json requires http; add http: /path, or remove json")
	case m.Query != "" && m.Prometheus == "":
		r.refuse("query", "query requires a server; add prometheus: http://localhost:9090")
	}
	if m.Prometheus != "" {
		r.checkPrometheus(m.Prometheus, m.Query)
	}
}

// checkPrometheus validates the address of a Prometheus server and its query.
func (r *fieldReader) checkPrometheus(address, query string) {
	if u, err := url.Parse(address); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		r.refuse("prometheus", "prometheus is %q; use a URL such as http://localhost:9090", address)
	}
	if strings.TrimSpace(query) == "" {
		r.refuse("", "prometheus has no query; add a PromQL query that returns one number")
	}
}

// checkThresholds validates the conditions for success and failure.
func (r *fieldReader) checkThresholds(m *manifest.Metric) {
	r.checkThreshold("success", m.Success)
	r.checkThreshold("failure", m.Failure)
	if m.Success == "" && m.Failure == "" && m.Prometheus+m.JSON+m.Traffic != "" {
		r.refuse("", "%s has no threshold; set success: \"< 0.05\", failure: \"> 0.1\", or both", m.Name)
	}
	if m.Relative() && m.Prometheus != "" && !strings.Contains(m.Query, manifest.TasksWord) {
		r.refuse("query",
			"the query returns the same value for new and stable tasks; select the tasks, as in up{instance=~\"%s\"}",
			manifest.TasksWord)
	}
}

func (r *fieldReader) checkThreshold(key string, t manifest.Threshold) {
	if t == "" {
		return
	}
	_, number, _, ok := t.Parts()
	if n, err := strconv.ParseFloat(number, 64); !ok || err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
		r.refuse(key, "%s is %q; use a comparison such as \"< 0.05\" or \"<= 1.2 * stable\"", key, t)
	}
}

// queryAuth resolves the secrets of a Prometheus metric.
func (r *fieldReader) queryAuth(server, token, ca string) manifest.QueryAuth {
	switch {
	case server == "" && token+ca != "":
		r.refuse("", "tokenSecret and caSecret apply only to prometheus; remove them")
	case ca != "" && strings.HasPrefix(server, "http:"):
		r.refuse("caSecret", "caSecret has no effect over plain HTTP; use an https:// URL")
	}
	return manifest.QueryAuth{Token: r.secretName("tokenSecret", token), CA: r.secretName("caSecret", ca)}
}

func (r *fieldReader) secretName(key, secret string) string {
	if secret == "" {
		return ""
	}
	name, ok := r.c.LookupSecret(secret)
	if !ok { // the value is not quoted, because it may be the token itself
		r.refuse(key, "%s names an undefined secret; declare it under the top-level secrets", key)
	}
	return name
}

package compose

import (
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// metricExtension is one thing that an analysis measures.
type metricExtension struct {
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

// What is measured where nobody says it.
const (
	metricInterval = manifest.Duration(10 * time.Second)
	metricTimeout  = manifest.Duration(10 * time.Second)
	metricCount    = 5
)

// analysis reads what is measured in a step. path leads from the rollout to the list.
func (c *converter) analysis(service string, list []*metricExtension, path ...string) []manifest.Metric {
	var out []manifest.Metric
	for i, in := range list {
		if in == nil {
			in = &metricExtension{}
		}
		at := append(append([]string{}, path...), strconv.Itoa(i))
		m := metricReader{c: c, service: service, rule: "analysis", path: at, at: func(path []string) manifest.Pos { return c.rolloutAt(service, path...) }}
		out = append(out, m.read(in))
	}
	return out
}

type metricReader struct {
	c       *converter
	service string
	rule    string // of its Problems
	path    []string
	at      func(path []string) manifest.Pos // where that was written
}

// refuse adds an error at a key of the metric, or at the metric.
func (r *metricReader) refuse(key, format string, args ...any) {
	path := r.path
	if key != "" {
		path = append(append([]string{}, path...), key)
	}
	r.c.add(manifest.Error, r.rule, r.at(path), r.service, format, args...)
}

func (r *metricReader) read(in *metricExtension) manifest.Metric {
	m := manifest.Metric{
		Name: in.Name, HTTP: in.HTTP, JSON: in.JSON, TCP: in.TCP, Port: uint16(in.Port), Exec: in.Exec, Prometheus: strings.TrimSuffix(in.Prometheus, "/"), Query: in.Query,
		Success: manifest.Threshold(in.Success), Failure: manifest.Threshold(in.Failure),
		Interval: r.span("interval", in.Interval, metricInterval), Timeout: r.span("timeout", in.Timeout, metricTimeout),
		Count: in.Count, FailureLimit: in.FailureLimit, InconclusiveLimit: in.InconclusiveLimit,
	}
	if m.Count == 0 {
		m.Count = metricCount
	}
	var kinds []string
	if r.traffic(in, &m); m.Traffic != "" {
		kinds = append(kinds, m.Traffic)
	}
	for _, k := range []struct {
		name string
		set  bool
	}{{"http " + m.HTTP, m.HTTP != ""}, {fmt.Sprintf("tcp %d", m.Port), m.TCP}, {"exec", len(m.Exec) > 0}, {"prometheus", m.Prometheus != ""}} {
		if k.set {
			kinds = append(kinds, k.name)
		}
	}
	if len(kinds) != 1 {
		r.refuse("", "an analysis entry needs exactly one of http (with port), tcp (with port), exec, "+
			"traffic, or prometheus (with query)")
		return m
	}
	if m.Name == "" {
		m.Name = kinds[0]
	}
	r.source(&m)
	m.Auth = r.queryAuth(m.Prometheus, in.TokenSecret, in.CASecret)
	r.thresholds(&m)
	if m.FailureLimit >= m.Count {
		r.refuse("failureLimit",
			"failureLimit %d cannot be exceeded in %d measurements; lower failureLimit or raise count",
			m.FailureLimit, m.Count)
	}
	return m
}

// source checks where the value comes from.
func (r *metricReader) source(m *manifest.Metric) {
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
		r.server(m.Prometheus, m.Query)
	}
}

// server checks a Prometheus server and what it is asked.
func (r *metricReader) server(address, query string) {
	if u, err := url.Parse(address); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		r.refuse("prometheus", "prometheus is %q; use a URL such as http://localhost:9090", address)
	}
	if strings.TrimSpace(query) == "" {
		r.refuse("", "prometheus has no query; add a PromQL query that returns one number")
	}
}

// thresholds checks what a value is compared with.
func (r *metricReader) thresholds(m *manifest.Metric) {
	r.threshold("success", m.Success)
	r.threshold("failure", m.Failure)
	if m.Success == "" && m.Failure == "" && m.Prometheus+m.JSON+m.Traffic != "" {
		r.refuse("", "%s has no threshold; set success: \"< 0.05\", failure: \"> 0.1\", or both", m.Name)
	}
	if m.Relative() && m.Prometheus != "" && !strings.Contains(m.Query, manifest.TasksWord) {
		r.refuse("query",
			"the query returns the same value for new and stable tasks; select the tasks, as in up{instance=~\"%s\"}",
			manifest.TasksWord)
	}
}

func (r *metricReader) threshold(key string, t manifest.Threshold) {
	if t == "" {
		return
	}
	_, number, _, ok := t.Parts()
	if n, err := strconv.ParseFloat(number, 64); !ok || err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
		r.refuse(key, "%s is %q; use a comparison such as \"< 0.05\" or \"<= 1.2 * stable\"", key, t)
	}
}

func (r *metricReader) span(key, text string, or manifest.Duration) manifest.Duration {
	if text == "" {
		return or
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < time.Second {
		r.refuse(key, "%s is %q; use a duration of at least 1s, such as 30s", key, text)
		return or
	}
	return manifest.Duration(d)
}

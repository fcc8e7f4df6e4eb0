package api

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
)

// Metric is a metric family that a feature reports. The metrics reference lists all of them.
type Metric struct {
	name, help string
	labels     []string
	kind       prometheus.ValueType
	desc       *prometheus.Desc
}

// Emit reports one sample, with a value for each of the metric's labels.
type Emit func(m *Metric, value float64, labels ...string)

// MetricReporter is a [Backend] with metrics of its own.
type MetricReporter interface {
	// Metrics is called for each scrape.
	Metrics(Emit)
}

// declaredMetrics is filled while the package variables are initialized.
var declaredMetrics []*Metric

func newGauge(name, help string, labels ...string) *Metric {
	m := &Metric{name, help, labels, prometheus.GaugeValue, prometheus.NewDesc(name, help, labels, nil)}
	declaredMetrics = append(declaredMetrics, m)
	return m
}

func newCounter(name, help string, labels ...string) *Metric {
	m := newGauge(name, help, labels...)
	m.kind = prometheus.CounterValue
	return m
}

var (
	periodicRuns    = newCounter("gitopsd_periodic_runs_total", "Passes of the agent's periodic work.", "work")
	periodicSeconds = newCounter("gitopsd_periodic_seconds_total", "Time that those passes took, including waits.", "work")
)

// reporterCollector adapts a MetricReporter to [prometheus.Collector].
type reporterCollector struct{ reporter MetricReporter }

func (reporterCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, m := range declaredMetrics {
		ch <- m.desc
	}
}

func (c reporterCollector) Collect(ch chan<- prometheus.Metric) {
	emit := func(m *Metric, value float64, labels ...string) {
		sample, err := prometheus.NewConstMetric(m.desc, m.kind, value, labels...)
		if err != nil {
			sample = prometheus.NewInvalidMetric(m.desc, err)
		}
		ch <- sample
	}
	c.reporter.Metrics(emit)
	for name, total := range periodic.Totals() {
		emit(periodicRuns, float64(total.Runs), name)
		emit(periodicSeconds, total.Time.Seconds(), name)
	}
}

package report

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// canaryPath matches the steps of a canary, one of them, or the key of one.
var canaryPath = regexp.MustCompile(`^canary(\[\d+\](\.promote)?)?$`)

// zeroUnits matches the end of a duration such as 1h0m0s.
var zeroUnits = regexp.MustCompile(`([hm])(0m)?0s$`)

// canaryValue returns the JSON value of such a field as it is written in a file, and reports whether it is one.
func canaryValue(path, value string) (string, bool) {
	m := canaryPath.FindStringSubmatch(path)
	if m == nil || value == "" {
		return "", false
	}
	if m[2] != "" {
		return "until promoted", true
	}
	if m[1] != "" {
		var step manifest.CanaryStep
		err := json.Unmarshal([]byte(value), &step)
		return describeStep(step), err == nil
	}
	var steps []manifest.CanaryStep
	err := json.Unmarshal([]byte(value), &steps)
	var list []string
	for _, step := range steps {
		list = append(list, describeStep(step))
	}
	return "[" + strings.Join(list, ", ") + "]", err == nil
}

func describeStep(step manifest.CanaryStep) string {
	switch {
	case step.Weight > 0:
		return fmt.Sprintf("{setWeight: %d}", step.Weight)
	case step.Replicas > 0:
		return fmt.Sprintf("{setReplicas: %d}", step.Replicas)
	case step.Promote:
		return "{pause: until promoted}"
	case len(step.Analysis) == 0:
		return "{pause: " + zeroUnits.ReplaceAllString(step.Pause.String(), "$1") + "}"
	}
	var metrics []string
	for i := range step.Analysis {
		metrics = append(metrics, describeMetric(&step.Analysis[i]))
	}
	return "{analysis: [" + strings.Join(metrics, ", ") + "]}"
}

// describeMetric leaves out the keys that have their default.
func describeMetric(m *manifest.Metric) string {
	var keys []string
	add := func(key string, value any, usual string) {
		if text := fmt.Sprint(value); text != usual && text != "0" {
			keys = append(keys, key+": "+text)
		}
	}
	add("http", m.HTTP, "")
	add("json", m.JSON, "")
	add("tcp", m.TCP, "false")
	add("port", m.Port, "")
	add("exec", "["+strings.Join(m.Exec, ", ")+"]", "[]")
	add("prometheus", m.Prometheus, "")
	add("query", m.Query, "")
	add("traffic", m.Traffic, "")
	add("minRequests", m.MinRequests, "100")
	add("tokenSecret", m.Auth.Token, "")
	add("caSecret", m.Auth.CA, "")
	add("success", m.Success, "")
	add("failure", m.Failure, "")
	add("interval", m.Interval, "10s")
	add("timeout", m.Timeout, "10s")
	add("count", m.Count, "5")
	add("failureLimit", m.FailureLimit, "")
	add("inconclusiveLimit", m.InconclusiveLimit, "")
	if len(keys) > 0 && m.Name != m.Traffic {
		kind, _, _ := strings.Cut(keys[0], ":")
		add("name", m.Name, kind)
	}
	return "{" + strings.Join(keys, ", ") + "}"
}

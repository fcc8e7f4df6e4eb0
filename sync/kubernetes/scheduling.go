package kubernetes

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts placement, autoscalers and disruption budgets.

const (
	hostnameLabel = "kubernetes.io/hostname"
	requiredTerms = "requiredDuringSchedulingIgnoredDuringExecution"
)

// nodeAttribute returns the key of a constraint for a node label.
func nodeAttribute(label string) string {
	switch strings.TrimPrefix(label, "beta.") {
	case hostnameLabel:
		return "node.hostname"
	case "kubernetes.io/os":
		return "node.platform.os"
	case "kubernetes.io/arch":
		return "node.platform.arch"
	}
	return "node.labels." + strings.ReplaceAll(label, "/", ".")
}

func (w *workload) constrain(at node, label, operator, value string) {
	text := nodeAttribute(label) + operator + cmp.Or(value, "true") // a label here always has a value
	if label == "node-role.kubernetes.io/control-plane" || label == "node-role.kubernetes.io/master" {
		text = "node.role" + operator + "manager"
	}
	if _, err := manifest.ParseConstraint(text); err != nil {
		at.refuse("cannot be a placement constraint: %v", err)
	} else if text != "node.platform.os==linux" {
		w.Placement.Constraints = append(w.Placement.Constraints, text)
	}
}

func (w *workload) readPlacement() {
	labels := w.pod.get("nodeSelector")
	for _, label := range labels.keys() {
		w.constrain(labels.key(label), label, "==", labels.key(label).str())
	}
	if name := w.pod.get("nodeName"); name.str() != "" {
		w.constrain(name, hostnameLabel, "==", name.str())
	}
	w.requireNodes(w.pod.get("affinity.nodeAffinity." + requiredTerms + ".nodeSelectorTerms"))
	for _, spread := range w.pod.get("topologySpreadConstraints").whole().items() {
		if label := spread.get("topologyKey").str(); label != hostnameLabel {
			w.Placement.Spread = append(w.Placement.Spread, nodeAttribute(label))
		}
	}
}

// requireNodes converts the nodeSelectorTerms of a pod or a PersistentVolume.
func (w *workload) requireNodes(terms node) {
	for i, term := range terms.items() {
		if i > 0 {
			term.refuse("is an alternative, but all constraints must hold; give the nodes one label, and select that")
		}
		for _, e := range term.as("NodeSelectorTerm").get("matchExpressions").items() {
			label, values := e.get("key").str(), e.get("values").strings()
			switch operator := e.get("operator").oneOf("In", "NotIn", "Exists", "DoesNotExist"); {
			case operator == "Exists" || operator == "DoesNotExist":
				if !strings.HasPrefix(label, "node-role.kubernetes.io/") {
					e.get("operator").refuse("is supported only for node roles; use In or NotIn with values")
				}
				w.constrain(e, label, map[string]string{"Exists": "==", "DoesNotExist": "!="}[operator], "")
			case operator == "NotIn":
				for _, value := range values {
					w.constrain(e, label, "!=", value)
				}
			case len(values) == 1:
				w.constrain(e, label, "==", values[0])
			default:
				w.constrain(e, label, " in ", strings.Join(values, "|"))
			}
		}
	}
}

// applyPodAffinity converts the required affinity between the workloads of the stack.
func (c *converter) applyPodAffinity(w *workload) {
	for field, key := range map[string]string{"podAffinity": "affinity", "podAntiAffinity": "antiAffinity"} {
		var names []string
		for _, term := range w.pod.get("affinity." + field + "." + requiredTerms).items() {
			term.as("PodAffinityTerm").get("topologyKey").oneOf(hostnameLabel)
			term.get("namespaces").strings()
			matches := c.selected(w.obj.namespace, term.get("labelSelector").selector())
			if len(matches) == 0 {
				term.notice("has no effect: it matches no pod of this stack")
			}
			for _, other := range matches {
				switch {
				case other == w && key == "antiAffinity" && !w.IsGlobal():
					w.Placement.MaxPerNode, w.Update.StartFirst, w.Rollback.StartFirst = 1, false, false
				case other != w && !other.Job():
					names = append(names, other.Name)
					w.set(key, names, term)
				}
			}
		}
	}
}

func (c *converter) readAutoscaler(o *object) {
	spec := o.top().get("spec")
	x := map[string]any{"min": spec.get("minReplicas").count(1), "max": spec.get("maxReplicas").count(0)}
	var metrics []any
	for _, metric := range spec.get("metrics").whole().items() {
		if metric.get("type").str() != "Resource" {
			metric.refuse("needs a Kubernetes metrics adapter; set autoscale with a query under services: in gitops.yaml, " +
				"and list HorizontalPodAutoscaler under skip:")
			metric.offerSkip(o.kind + "/" + o.name)
			continue
		}
		name, target := metric.get("resource.name").oneOf("cpu", "memory"), metric.get("resource.target")
		switch amount := target.get("averageValue"); {
		case !amount.exists():
			percent := target.get("averageUtilization").str() + metric.get("resource.targetAverageUtilization").str()
			metrics = append(metrics, map[string]any{name: percent + "%"})
		case name == "cpu":
			metrics = append(metrics, map[string]any{name: manifest.CPU(amount.quantity(1e9)).String()})
		default:
			metrics = append(metrics, map[string]any{name: strconv.FormatInt(amount.quantity(1), 10)})
		}
	}
	percent := spec.get("targetCPUUtilizationPercentage").count(80)
	if metrics == nil {
		metrics = []any{map[string]any{"cpu": strconv.Itoa(percent) + "%"}}
	}
	x["metrics"] = metrics
	for field, key := range map[string]string{"scaleUp": "up", "scaleDown": "down"} {
		if rules := spec.get("behavior").get(field); rules.exists() {
			x[key] = readScalingRules(rules)
		}
	}
	kind, name := spec.get("scaleTargetRef.kind").str(), spec.get("scaleTargetRef.name")
	i := slices.IndexFunc(c.workloads, func(w *workload) bool { return w.obj.ref(w.obj.kind, w.obj.name) == o.ref(kind, name.str()) })
	if i < 0 {
		name.notice("is not a workload of this stack, so the autoscaler has no effect")
		return
	}
	w := c.workloads[i]
	for _, resource := range []string{"cpu", "memory"} {
		usesPercent := func(m any) bool {
			text, _ := m.(map[string]any)[resource].(string)
			return strings.HasSuffix(text, "%")
		}
		if _, lacks := w.Granted(manifest.Resource(resource)); lacks != "" && slices.ContainsFunc(metrics, usesPercent) {
			spec.notice("has no effect, as in Kubernetes: %s requests no %s", lacks, resource)
			return
		}
	}
	w.Replicas = 1 // raised to the minimum
	w.set("autoscale", x, spec)
}

func readScalingRules(rules node) map[string]any {
	out := map[string]any{}
	if window := rules.get("stabilizationWindowSeconds"); window.exists() {
		out["stabilization"] = window.seconds(0).String()
	}
	rules.get("selectPolicy").oneOf("Max")
	for _, policy := range rules.get("policies").items() {
		key := map[string]string{"Pods": "tasks", "Percent": "percent"}[policy.get("type").oneOf("Pods", "Percent")]
		out[key], out["period"] = policy.get("value").count(1), policy.get("periodSeconds").seconds(15).String()
	}
	return out
}

func (c *converter) readDisruptionBudget(o *object) {
	spec := o.top().get("spec")
	least, most := spec.get("minAvailable"), spec.get("maxUnavailable")
	for _, w := range c.selected(o.namespace, spec.get("selector").selector()) {
		// A budget limits rollouts too, and must not stop them. In Kubernetes it limits only evictions.
		switch fewest := max(w.Replicas, c.autoscaleMinimum(w)); {
		case w.Job() || w.IsGlobal():
		case least.exists() && least.share("0", fewest) >= fewest, most.exists() && most.share("1", fewest) == 0:
			spec.notice("has no effect on %s: it would allow no update", w.obj)
		case least.exists() && least.share("0", fewest) > 0:
			w.set("disruption", map[string]any{"minAvailable": least.str()}, least)
		case most.exists():
			w.set("disruption", map[string]any{"maxUnavailable": most.str()}, most)
		}
	}
}

// autoscaleMinimum returns the lowest minimum that the workload's autoscaler declares, or 0. One in gitops.yaml replaces
// a HorizontalPodAutoscaler. Invalid values are reported when the keys are applied.
func (c *converter) autoscaleMinimum(w *workload) int {
	value, isReplaced := c.entry.Services[w.Name]["autoscale"]
	if !isReplaced {
		value = w.keys["autoscale"]
	}
	var bounds struct {
		Min      int
		Schedule []struct{ Min *int }
	}
	if text, err := json.Marshal(value); err != nil || json.Unmarshal(text, &bounds) != nil {
		return 0
	}
	for _, t := range bounds.Schedule {
		if t.Min != nil {
			bounds.Min = min(bounds.Min, *t.Min)
		}
	}
	return bounds.Min
}

package monitor

import (
	"strconv"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives the tasks of Kubernetes stacks the labels that the usual queries and relabeling rules expect.

// podOf returns the namespace and name of a task's pod, or empty strings if it is none. The name usually equals the host
// name, but does not depend on it, because pods can share one.
func podOf(v *state.View, task *state.Task) (namespace, name string) {
	spec := v.FindSpec(task.Spec)
	if spec == nil || !spec.IsPod() || converge.IsOneOff(task) {
		return "", ""
	}
	switch spec.Kind {
	case "Pod":
		name = task.Service
	case "StatefulSet":
		name = task.Service + "-" + strconv.Itoa(task.Slot-1)
	default:
		name = task.Service + "-" + strconv.Itoa(task.Gen)
	}
	return admission.PodNamespace(v, task, spec), name
}

// podTargetLabels returns labels of Prometheus's Kubernetes discovery, or nil unless the task is a pod. Prometheus drops
// them after relabeling, so they change no series by themselves.
func podTargetLabels(v *state.View, task *state.Task, address string, scrape manifest.ScrapeTarget) map[string]string {
	namespace, pod := podOf(v, task)
	if pod == "" {
		return nil
	}
	const annotation = "__meta_kubernetes_pod_annotation_prometheus_io_"
	return map[string]string{
		"__meta_kubernetes_namespace": namespace,
		"__meta_kubernetes_pod_name":  pod,
		"__meta_kubernetes_pod_ip":    address,
		annotation + "scrape":         "true",
		annotation + "port":           strconv.Itoa(int(scrape.Port)),
		annotation + "path":           scrape.Path,
		annotation + "scheme":         scrape.Scheme,
	}
}

package status

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives a status the names that the files of a Kubernetes workload use.

// podName returns the name of a task's pod, or "" if it is none.
func podName(spec *manifest.Service, t *state.Task) string {
	if !strings.Contains(spec.Hostname, "{{.Pod.") {
		return ""
	}
	return strings.NewReplacer("{{.Pod.Ordinal}}", strconv.Itoa(t.Slot-1), "{{.Pod.Generation}}", strconv.Itoa(t.Gen)).
		Replace(spec.Hostname)
}

// podContainers returns the containers of a service by their names in its pod, or nil if it is none.
func podContainers(v *state.View, stack *state.Stack, spec *manifest.Service) map[string]string {
	main := ""
	if spec.Main().ScratchVolumes {
		main = lookup.Release(v, stack.Applied).Stack.MainContainers[spec.Name]
	}
	if main == "" && !strings.Contains(spec.Hostname, "{{.Pod.") {
		return nil
	}
	out := map[string]string{}
	for i := range spec.Containers[1:] {
		name := spec.Containers[i+1].Name
		out[strings.TrimPrefix(name, spec.Name+"-")] = name
	}
	out[cmp.Or(main, spec.Name)] = spec.Main().Name // an earlier release has not recorded its name
	return out
}

// containerNames returns [ServiceStatus.ContainerNames].
func containerNames(spec *manifest.Service) (names map[string]string) {
	for i := range spec.Containers {
		if c := &spec.Containers[i]; c.ContainerName != "" {
			if names == nil {
				names = map[string]string{}
			}
			names[c.ContainerName] = c.Name
		}
	}
	return names
}

package pullrequest

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The default quota of a preview, and the least that a container gets.
const (
	defaultTasks                 = 10
	defaultMemory manifest.Bytes = 2 << 30
	defaultCPU    manifest.CPU   = 2e9
	minMemory     manifest.Bytes = 16 << 20
	minCPU        manifest.CPU   = 1e7
)

// applyQuota sets limits whose sum is within the quota. The scheduler's quota would not do, because it
// counts only what a file chooses to reserve.
func applyQuota(stacks []manifest.Stack, quota manifest.Quota) error {
	tasks, maxTasks := 0, cmp.Or(quota.Tasks, defaultTasks)
	var containers []*manifest.Resources // one entry per instance
	for i := range stacks {
		for _, svc := range stacks[i].Services {
			count := svc.Replicas
			if svc.Job() { // it can be run on demand
				count = max(count, 1)
			}
			if tasks += count; tasks > maxTasks {
				return fmt.Errorf("the preview needs more than %d tasks; raise --preview-tasks", maxTasks)
			}
			for j := range count * len(svc.Containers) {
				containers = append(containers, &svc.Containers[j/count].Resources)
			}
		}
	}
	var memory []manifest.Bytes
	var cpu []manifest.CPU
	for _, r := range containers {
		memory, cpu = append(memory, r.Memory), append(cpu, r.CPU)
	}
	maxMemory := fairShare(memory, cmp.Or(quota.Memory, defaultMemory)) &^ (1<<20 - 1) // whole MiB
	maxCPU := fairShare(cpu, cmp.Or(quota.CPU, defaultCPU)) / minCPU * minCPU
	if maxMemory < minMemory || maxCPU < minCPU {
		return fmt.Errorf("the quota is too small for %d containers; raise --preview-memory or --preview-cpus",
			len(containers))
	}
	for _, r := range containers {
		limited := manifest.Resources{Memory: capLimit(r.Memory, maxMemory), CPU: capLimit(r.CPU, maxCPU)}
		limited.ReserveMemory, limited.ReserveCPU = min(r.ReserveMemory, limited.Memory), min(r.ReserveCPU, limited.CPU)
		limited.Pids, limited.ShmSize = max(r.Pids, 0), r.ShmSize
		*r = limited
	}
	return nil
}

// capLimit lowers a limit to most. A limit that is not positive means unlimited.
func capLimit[T ~int64](limit, most T) T {
	if limit <= 0 {
		return most
	}
	return min(limit, most)
}

// fairShare returns the highest cap at which the limits add up to no more than total.
func fairShare[T ~int64](limits []T, total T) T {
	limits = slices.Clone(limits)
	for i := range limits {
		limits[i] = capLimit(limits[i], total)
	}
	slices.Sort(limits)
	left := total
	for i, limit := range limits {
		if share := left / T(len(limits)-i); limit > share {
			return share
		}
		left -= limit
	}
	return total
}

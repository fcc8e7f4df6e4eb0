package kubernetes

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts the sync waves of Argo CD.

const waveAnnotation = "argocd.argoproj.io/sync-wave"

// orderWaves makes each workload wait for the jobs of all earlier waves, and for the services of the nearest earlier
// wave that has some. Pre and post hooks have their own order, and nothing waits for a schedule.
func (c *converter) orderWaves() {
	waves := map[*workload]int{}
	for _, w := range c.workloads {
		if hookPhases(w.obj) != nil && w.Job() || w.obj.kind == "CronJob" || w.Replicas == 0 {
			continue
		}
		wave := w.obj.annotation(waveAnnotation)
		n, err := strconv.Atoi(cmp.Or(wave.str(), "0"))
		waves[w] = n
		if err != nil {
			wave.add(manifest.Warn, RuleIgnored, "is not a whole number, so it counts as 0")
		}
	}
	for w, own := range waves {
		for other, wave := range waves {
			isBetween := func(o *workload) bool { n, ok := waves[o]; return ok && !o.Job() && wave < n && n < own }
			switch {
			case wave >= own:
			case other.Job():
				w.DependsOn = append(w.DependsOn, manifest.Dependency{Service: other.Name, Condition: manifest.Completed})
			case !slices.ContainsFunc(c.workloads, isBetween):
				w.DependsOn = append(w.DependsOn, manifest.Dependency{Service: other.Name, Condition: manifest.Healthy})
			}
		}
		slices.SortFunc(w.DependsOn, func(a, b manifest.Dependency) int { return strings.Compare(a.Service, b.Service) })
	}
}

// markSyncHooks makes the jobs with Argo CD's hook Sync run for each release.
func (c *converter) markSyncHooks() {
	release := ""
	for _, w := range c.workloads {
		if slices.Equal(annotatedPhases(w.obj), []string{"Sync"}) && w.Job() && w.obj.kind != "CronJob" {
			release = cmp.Or(release, manifest.Hash(c.out.Services)[:12])
			c.out.Service(w.Name).Release = release
		}
	}
}

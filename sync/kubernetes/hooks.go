package kubernetes

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts the hooks of Helm and Argo CD. Outside a Helm release, every deployment counts as an install and an
// upgrade, as in Argo CD.

func annotatedPhases(o *object) []string {
	text := cmp.Or(o.annotation("helm.sh/hook").str(), o.annotation("argocd.argoproj.io/hook").str())
	return strings.Fields(strings.NewReplacer("PreSync", "pre-install", "PostSync", "post-install", ",", " ").Replace(text))
}

// hookPhases returns the phases of a hook in Helm's terms, or nil if the object is none.
func hookPhases(o *object) []string {
	if phases := annotatedPhases(o); len(phases) > 0 && phases[0] != "Sync" {
		return phases
	}
	return nil
}

// duePhases returns the phases in which a hook runs in this deployment.
func (c *converter) duePhases(o *object) []string {
	isUpgrade, isOfRelease := c.upgrades[c.releaseOf[o]]
	if !isOfRelease || !o.annotation("helm.sh/hook").exists() {
		return hookPhases(o)
	}
	suffix := "-install"
	if isUpgrade {
		suffix = "-upgrade"
	}
	return slices.DeleteFunc(hookPhases(o), func(phase string) bool { return !strings.HasSuffix(phase, suffix) })
}

func runsWithRelease(phases []string) bool {
	return slices.ContainsFunc(phases, func(p string) bool {
		return strings.HasSuffix(p, "-install") || strings.HasSuffix(p, "-upgrade")
	})
}

// hookChains returns the jobs that run before and after the other workloads, in order.
func (c *converter) hookChains() (before, after []*workload) {
	for _, w := range c.workloads {
		switch phases := c.duePhases(w.obj); {
		case phases == nil || !w.Job() || w.obj.kind == "CronJob":
		case len(phases) == 0: // it stays a service without tasks, so that a rollback knows that it has run
			w.Replicas = 0
		case slices.Contains(phases, "pre-install"), slices.Contains(phases, "pre-upgrade"):
			before = append(before, w)
		default:
			after = append(after, w)
		}
	}
	weight := func(w *workload) int {
		n, _ := strconv.Atoi(cmp.Or(w.obj.annotation("helm.sh/hook-weight").str(), // Helm takes anything else as 0
			w.obj.annotation(waveAnnotation).str()))
		return n
	}
	byWeight := func(a, b *workload) int {
		return cmp.Or(cmp.Compare(weight(a), weight(b)), strings.Compare(a.Name, b.Name))
	}
	slices.SortFunc(before, byWeight)
	slices.SortFunc(after, byWeight)
	return before, after
}

// orderHooks chains the hooks of each phase, and makes the last one the stack's hook.
func (c *converter) orderHooks() {
	before, after := c.hookChains()
	if len(before)+len(after) == 0 {
		return
	}
	c.out.Hooks = cmp.Or(c.out.Hooks, &manifest.Hooks{})
	chain := func(hooks []*workload, last *string, needs func(hook, other *workload) bool) {
		for i, w := range hooks {
			if i > 0 {
				w.DependsOn = []manifest.Dependency{{Service: hooks[i-1].Name, Condition: manifest.Completed}}
			}
			for _, other := range c.workloads {
				if !other.Job() && other.Replicas > 0 && needs(w, other) {
					w.DependsOn = append(w.DependsOn, manifest.Dependency{Service: other.Name, Condition: manifest.Healthy})
				}
			}
			slices.SortFunc(w.DependsOn, func(a, b manifest.Dependency) int { return strings.Compare(a.Service, b.Service) })
			*last = w.Name
		}
	}
	// A hook that runs before an upgrade can count on the chart's databases, which may be new or stopped for a restore.
	isDatabase := func(hook, other *workload) bool { return c.holdsData(other) && other.Main().Image != hook.Main().Image }
	chain(before, &c.out.Hooks.PreDeploy, func(hook, other *workload) bool {
		return !slices.Contains(c.duePhases(hook.obj), "pre-install") && isDatabase(hook, other)
	})
	if c.entry.DisableWait { // they are ordinary jobs that run for each release
		chain(after, new(string), isDatabase)
	} else {
		chain(after, &c.out.Hooks.PostDeploy, func(_, _ *workload) bool { return true })
	}
	if *c.out.Hooks == (manifest.Hooks{}) {
		c.out.Hooks = nil
	}
}

func (c *converter) holdsData(w *workload) bool {
	return w.obj.kind == "StatefulSet" || slices.ContainsFunc(w.Main().Mounts, c.out.IsLocalData)
}

// markHooks makes every hook of a chain run for each release, like its last one.
func (c *converter) markHooks() {
	before, after := c.hookChains()
	if c.entry.DisableWait && len(after) > 0 {
		release := manifest.Hash(c.out.Services)[:12]
		for _, w := range after {
			c.out.Service(w.Name).Release = release
		}
		after = nil
	}
	for _, hooks := range [][]*workload{before, after} {
		for _, w := range hooks {
			own, last := c.out.Service(w.Name), c.out.Service(hooks[len(hooks)-1].Name)
			own.Release, own.JobLimit.Deadline = last.Release, cmp.Or(own.JobLimit.Deadline, last.JobLimit.Deadline)
			if w.JobLimit.Deadline == 0 && !w.obj.annotation("helm.sh/hook").exists() { // Helm has a limit too, Argo CD none
				w.obj.top().notice("is stopped after %s, because it is a hook; set activeDeadlineSeconds for another limit",
					own.JobLimit.Deadline)
			}
		}
	}
}

package kubernetes

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file tells the install of a Helm release from an upgrade.
//
// A release is installed until the stack has been deployed with it. The rendering that did so must stay the same until
// something else changes the stack, and that change is the first upgrade.

func (l *loader) deployedStack() manifest.DeployedStack {
	name := l.name // the cache keeps the function below
	return l.in.FindDeployed(func(d manifest.DeployedStack) bool { return d.Name == name })
}

// isUpgrade reports how to render a release. A first reading assumes that the stack has not changed.
func (l *loader) isUpgrade(r *release) bool {
	if isUpgrade, ok := l.upgrades[r.key()]; ok || r.isTemplate {
		return isUpgrade
	}
	d := l.deployedStack()
	predatesCharts := len(d.StableServices) > 0 && len(d.StableReleases) == 0
	l.upgrades[r.key()] = d.Installs[r.key()] == "" && (predatesCharts || slices.Contains(d.StableReleases, r.key()))
	return l.upgrades[r.key()]
}

// addCharts describes the releases in the stack, and returns the hash of its secrets.
func (c *converter) addCharts() (secrets string) {
	services := manifest.Hash(c.out.Services)[:12]
	for _, key := range slices.Sorted(maps.Keys(c.charts)) {
		chart := c.charts[key]
		if isUpgrade, ok := c.upgrades[key]; ok && !isUpgrade {
			chart.Install = services
		}
		c.out.Charts = append(c.out.Charts, chart)
	}
	return manifest.Hash(c.out.SecretValues)
}

// findUpgrades returns which releases of a converted stack are upgrades.
func (l *loader) findUpgrades(stack *manifest.Stack) map[string]bool {
	out := maps.Clone(l.upgrades)
	for _, chart := range stack.Charts {
		if _, ok := out[chart.Release]; !ok {
			continue
		}
		d, was, now := l.deployedStack(), l.before.Releases[chart.Release], l.after.Releases[chart.Release]
		wasDeployed := slices.Contains(d.StableReleases, chart.Release) || // or else under another name
			slices.ContainsFunc(l.rendered[chart.Release].Services, func(s string) bool { return slices.Contains(d.StableServices, s) })
		isSameInstall := chart.Install != "" && chart.Install == d.Installs[chart.Release] &&
			(was.Install == "" || was.Install == now.Install) // a client has no memory
		out[chart.Release] = (wasDeployed || l.continuesOtherStack(chart.Release)) && !isSameInstall
	}
	return out
}

// continuesOtherStack reports whether a release has the chart and existing data of one in a stack that is no longer in
// Git. An install hook would overwrite what the renamed stack has stored.
func (l *loader) continuesOtherStack(release string) bool {
	own := l.rendered[release] // the cache keeps the function below
	found, _ := render.FromGenerated(l.in, func(s *manifest.GeneratedStore, stacks []string) bool {
		for stack, memory := range s.Memories {
			for _, r := range memory.Releases {
				isShared := func(key string) bool { return s.Data[key] && slices.Contains(r.Data, key) }
				if r.Chart == own.Chart && !slices.Contains(stacks, stack) && slices.ContainsFunc(own.Data, isShared) {
					return true
				}
			}
		}
		return false
	}) // recall has reported an error
	return found
}

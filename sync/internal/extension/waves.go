package extension

import (
	"math"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// orderWaves makes the services of each wave depend on those of the previous wave, like Argo CD's sync waves. Hooks
// are not part of any wave.
func (c *Converter) orderWaves() {
	waveOf := func(s *manifest.Service) int { return c.keysOf(s).Wave }
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		if c.Out.Hook(s.Name) {
			continue
		}
		previous, written := math.MinInt, s.DependsOn
		for k := range c.Out.Services {
			if w := waveOf(&c.Out.Services[k]); w < waveOf(s) && !c.Out.Hook(c.Out.Services[k].Name) {
				previous = max(previous, w)
			}
		}
		for k := range c.Out.Services {
			other := &c.Out.Services[k]
			known := slices.ContainsFunc(written, func(d manifest.Dependency) bool { return d.Service == other.Name })
			if waveOf(other) != previous || other.Schedule != nil || known || c.Out.Hook(other.Name) {
				continue
			}
			d := manifest.Dependency{Service: other.Name, Condition: manifest.Healthy}
			if other.Job() || c.awaited[other.Name] {
				d.Condition = manifest.Completed
			}
			s.DependsOn = append(s.DependsOn, d)
		}
		slices.SortFunc(s.DependsOn, func(a, b manifest.Dependency) int { return strings.Compare(a.Service, b.Service) })
	}
}

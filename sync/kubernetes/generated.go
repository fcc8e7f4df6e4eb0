package kubernetes

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/renderer"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file keeps a stack's memory: the values that its charts generate, and the data that those belong to.

// remembering is the part of a loader that concerns the memory.
type remembering struct {
	before *manifest.GeneratedMemory // as the cluster has it; nil until it is needed
	after  manifest.GeneratedMemory  // as this rendering leaves it

	edits       []manifest.GeneratedEdit // that before lacks
	usedBy      map[string][]string
	rendered    map[string]manifest.GeneratedRelease
	releaseOf   map[*object]string
	successions []manifest.Succession // set for a second reading
	charts      map[string]manifest.Chart
	upgrades    map[string]bool // by release; see isUpgrade
}

func (r *release) key() string { return r.namespace + "/" + r.name }

// recall returns the stack's memory. If it is unreadable the stack fails, since it would otherwise get new passwords.
func (l *loader) recall() *manifest.GeneratedMemory {
	if l.before != nil {
		return l.before
	}
	data, readErr := l.in.Remembered()
	before, parseErr := manifest.ParseMemory(data)
	stack := l.name // the cache keeps the function below
	edits, editsErr := render.FromGenerated(l.in, func(s *manifest.GeneratedStore, _ []string) []manifest.GeneratedEdit { return s.Edits[stack] })
	if err := cmp.Or(readErr, parseErr, editsErr); err != nil {
		l.report.Errorf(RuleRender, l.entryPos(), "%v", err)
	}
	l.before, l.edits = before, before.Pending(edits)
	l.usedBy, l.rendered, l.releaseOf = map[string][]string{}, map[string]manifest.GeneratedRelease{}, map[*object]string{}
	l.after = manifest.GeneratedMemory{
		Digests: map[string]string{}, States: map[string]json.RawMessage{}, Releases: map[string]manifest.GeneratedRelease{},
		Unused: map[string][]byte{},
	}
	maps.Copy(l.after.States, before.States) // a release may return, and its volumes with it
	maps.Copy(l.after.Unused, before.Unused)
	for _, e := range edits {
		l.after.Edits = append(l.after.Edits, e.ID)
	}
	for _, e := range l.edits {
		for _, name := range e.Reset {
			delete(l.after.Unused, name)
		}
		if e.Set != "" {
			l.after.Unused[e.Set] = e.Value
		}
	}
	return before
}

// addState gives a request the state of its release, and the changes to that.
func (l *loader) addState(req *renderer.HelmRequest, r *release) {
	req.State, req.Set, req.IsUpgrade = l.recall().States[r.key()], l.after.Unused, l.isUpgrade(r)
	for _, s := range l.successions {
		if s.Release == r.key() && s.Inherit != nil {
			req.Inherit = append(req.Inherit, *s.Inherit)
		}
	}
	for _, e := range l.edits {
		req.Reset = append(req.Reset, e.Reset...)
		if e.Into == r.key() && e.Restore != nil {
			req.Inherit = append(req.Inherit, *e.Restore)
		}
	}
}

// keepState records the result of rendering a release.
func (l *loader) keepState(r *release, res *renderer.Response) {
	l.after.States[r.key()], l.generated = res.State, append(l.generated, res.Generated...)
	l.rendered[r.key()] = manifest.GeneratedRelease{
		Chart: res.Chart, Secrets: res.Secrets, HasValues: len(res.Secrets) > 0 || manifest.HasRandomResults(res.State),
	}
	l.charts[r.key()] = manifest.Chart{Release: r.key(), Name: res.Chart, Version: res.ChartVersion}
	for _, name := range res.Used {
		l.usedBy[name] = append(l.usedBy[name], r.key())
	}
}

// describeReleases adds the services and the data of each release.
func (c *converter) describeReleases() {
	for _, w := range c.workloads {
		r, ok := c.rendered[c.releaseOf[w.obj]]
		if !ok {
			continue
		}
		r.Services = append(r.Services, w.Name)
		for i := range w.Containers {
			for _, m := range w.Containers[i].Mounts {
				isClaim := m.Kind == manifest.MountAnonymous && strings.HasPrefix(m.Source, w.Name+"/")
				switch {
				case isClaim:
					r.Data = append(r.Data, manifest.DataKey(m.Kind, c.name+"/"+w.Name))
				case !m.ReadOnly && (m.Kind == manifest.MountVolume || m.Kind == manifest.MountBind):
					r.Data = append(r.Data, manifest.DataKey(m.Kind, m.Source))
				}
			}
		}
		r.Data = slices.Clone(r.Data)
		slices.Sort(r.Data)
		r.Data = slices.Compact(r.Data)
		c.rendered[c.releaseOf[w.obj]] = r
	}
}

// findSuccessions returns how the rendered releases continue earlier ones.
func (l *loader) findSuccessions() []manifest.Succession {
	if len(l.rendered) == 0 {
		return nil
	}
	stack, rendered := l.name, l.rendered // the cache keeps the function below
	found, _ := render.FromGenerated(l.in, func(s *manifest.GeneratedStore, stacks []string) []manifest.Succession {
		return s.Follow(stack, rendered, stacks)
	}) // recall has reported an error
	return found
}

// storeMemory adds the memory to a stack, if it was used.
func (c *converter) storeMemory() {
	if c.before == nil {
		return
	}
	c.describeReleases()
	secrets := c.addCharts()
	for key, r := range c.before.Releases {
		r.IsRemoved = true
		c.after.Releases[key] = r
	}
	for key, r := range c.rendered {
		was := c.before.Releases[key]
		r.Lineage, r.Generation = cmp.Or(was.Lineage, c.name+"/"+key), was.Generation
		r.Install = was.Install
		if !c.upgrades[key] {
			r.Install = secrets
		}
		if at := slices.IndexFunc(c.successions, func(s manifest.Succession) bool { return s.Release == key }); at >= 0 {
			s, pos := c.successions[at], c.entryPos()
			r.Lineage, r.Generation = cmp.Or(s.Lineage, r.Lineage), s.Generation
			if s.Problem.Rule != "" {
				s.Problem.File, s.Problem.Line = pos.File, pos.Line
				c.report.Problems = append(c.report.Problems, s.Problem)
			}
		}
		c.after.Releases[key] = r
	}
	c.reportUnused()
	name := manifest.RememberedName(c.name)
	c.out.Secrets = append(c.out.Secrets, manifest.Secret{Name: name, Key: manifest.SealedPrefix + path.Base(name)})
	c.out.SecretValues[name] = c.encodeMemory()
}

// reportUnused drops the values that charts have taken, and reports those that remain.
func (l *loader) reportUnused() {
	for _, name := range slices.Sorted(maps.Keys(l.after.Unused)) {
		secret, key := manifest.SplitGeneratedName(name)
		switch users := slices.Compact(slices.Clone(l.usedBy[name])); len(users) {
		case 0:
			l.report.Add(manifest.Warn, manifest.RuleGeneratedUnused, l.entryPos(), "", "a value was set for the key %s of the Secret "+
				"%s, but no chart of the stack generates it; see `gitopsctl secret generated ls %s`", key, secret, l.name)
		case 1:
			delete(l.after.Unused, name)
		default:
			l.report.Errorf(manifest.RuleGeneratedUnused, l.entryPos(), "a value was set for the key %s of the Secret %s, which the "+
				"releases %s and %s both have; reset it, and set it with the namespace", key, secret, users[0], users[1])
		}
	}
}

// encodeMemory returns the memory. If it is too large, the copies of Secrets go first, and then the descriptions.
func (l *loader) encodeMemory() []byte {
	data := manifest.Canonical(l.after)
	if len(data) <= manifest.MaxSecret {
		return data
	}
	for key, r := range l.after.Releases {
		r.Secrets = maps.Clone(r.Secrets)
		for name, secret := range r.Secrets {
			secret.Data = nil
			r.Secrets[name] = secret
		}
		l.after.Releases[key] = r
	}
	if data = manifest.Canonical(l.after); len(data) > manifest.MaxSecret {
		l.after.Releases = nil
		data = manifest.Canonical(l.after)
	}
	const advice = "; split the stack, or supply them as Secrets"
	limit := manifest.Bytes(manifest.MaxSecret)
	if len(data) > manifest.MaxSecret {
		l.report.Errorf("limit", l.entryPos(), "the values that the stack's charts generate or look up exceed %s"+advice, limit)
	} else {
		l.report.Add(manifest.Warn, "limit", l.entryPos(), "", "the values that the stack's charts generate are near the "+
			"limit of %s, so they cannot be shown or shared, and may be missing from snapshots"+advice, limit)
	}
	return data
}

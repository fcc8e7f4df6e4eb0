package extension

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxAffinities = 16 // in each list of a service
	affinityRule  = "affinity"
)

// relation is a written requirement that two services run on the same node, or on different ones.
type relation struct {
	from, to *manifest.Service
	pos      manifest.Pos
	text     string // such as "web has affinity to db"
}

func (r relation) String() string { return fmt.Sprintf("%s (%s:%d)", r.text, r.pos.File, r.pos.Line) }

// applyAffinity converts affinity and antiAffinity, and refuses rules that no placement can satisfy.
func (c *Converter) applyAffinity() {
	var near, apart []relation
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		near = append(near, c.readRelations(s, "affinity", c.keysOf(s).Affinity)...)
		apart = append(apart, c.readRelations(s, "antiAffinity", c.keysOf(s).AntiAffinity)...)
	}
	if len(near)+len(apart) == 0 {
		return
	}
	add := func(list *[]string, name string) {
		if at, found := slices.BinarySearch(*list, name); !found {
			*list = slices.Insert(slices.Clip(*list), at, name)
		}
	}
	for _, r := range near {
		add(&r.from.Placement.Affinity, r.to.Name)
		r.to.Placement.Rebalance = false // its followers would upset the balance again
	}
	for _, r := range apart {
		add(&r.from.Placement.AntiAffinity, r.to.Name)
		if !r.to.IsGlobal() && !c.isJob(r.from) {
			add(&r.to.Placement.AntiAffinity, r.from.Name)
		}
	}
	if !c.refuseAffinityCycle(near) {
		c.refuseContradictions(append(near, c.impliedRelations()...), apart)
	}
}

func (c *Converter) isJob(s *manifest.Service) bool { return s.Job() || c.awaited[s.Name] }

// readRelations validates one list of a service.
func (c *Converter) readRelations(s *manifest.Service, name string, others []string) (out []relation) {
	key := Key + "." + name
	switch {
	case len(others) > maxAffinities:
		c.Refuse(s.Name, key, "has more than %d services; use node labels and constraints", maxAffinities)
		return nil
	case len(others) > 0 && s.IsGlobal():
		c.Refuse(s.Name, key, "a global service runs on every eligible node; use placement constraints")
		return nil
	}
	for i, other := range others {
		to := c.Out.Service(other)
		switch info, isKnown := c.LookupService(other); {
		case to == s:
			c.Refuse(s.Name, key, "names the service itself; to keep its tasks apart, set "+
				"deploy.placement.max_replicas_per_node: 1")
		case to == nil && info.IsDisabled && name == "antiAffinity":
		case to == nil && info.IsDisabled:
			c.Refuse(s.Name, key, "service %s is disabled by a profile; enable it, or remove it here", other)
		case to == nil && isKnown:
			c.Refuse(s.Name, key, "%s runs inside the tasks of another service; name that service", other)
		case to == nil:
			c.Refuse(s.Name, key, "unknown service %q; name a service of this stack", other)
		case c.isJob(to):
			c.Refuse(s.Name, key, "%s is a job, whose tasks end; set %s on the job instead", other, name)
		default:
			pos, _ := c.Locate("services", s.Name, Key, name, strconv.Itoa(i))
			out = append(out, relation{s, to, pos, fmt.Sprintf("%s has %s to %s", s.Name, name, other)})
		}
	}
	return out
}

// impliedRelations lists the services that need one node because they share a local volume or namespaces.
func (c *Converter) impliedRelations() (out []relation) {
	firstUser := map[string]*manifest.Service{}
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		if to := c.Out.Service(s.JoinedService()); to != nil {
			pos, _ := c.Locate("services", s.Name)
			out = append(out, relation{s, to, pos, s.Name + " shares namespaces or volumes with " + to.Name})
		}
		for k := 0; k < len(s.Containers) && !s.IsGlobal(); k++ {
			for _, m := range s.Containers[k].Mounts {
				if m.Kind != manifest.MountVolume || !c.Out.IsLocalData(m) {
					continue
				}
				first := cmp.Or(firstUser[m.Source], s)
				firstUser[m.Source] = first
				if first != s {
					pos, _ := c.Locate("services", s.Containers[k].Name, "volumes", m.Target)
					text := fmt.Sprintf("%s shares volume %s with %s", s.Name, m.Source, first.Name)
					out = append(out, relation{s, first, pos, text}, relation{first, s, pos, text})
				}
			}
		}
	}
	return out
}

// refuseAffinityCycle reports whether services wait for each other's first task.
func (c *Converter) refuseAffinityCycle(near []relation) bool {
	for _, r := range near {
		if back, ok := requiredNeighbors(r.to, near)[r.from]; ok {
			c.Add(manifest.Error, affinityRule, r.pos, r.from.Name,
				"%s, and %s, so neither can be placed first; remove one of them", r, joinRelations(back))
			return true
		}
	}
	return false
}

// requiredNeighbors returns the services that every node of s must run, each with the relations that require it.
func requiredNeighbors(s *manifest.Service, near []relation) map[*manifest.Service][]relation {
	paths := map[*manifest.Service][]relation{s: nil}
	for queue := []*manifest.Service{s}; len(queue) > 0; queue = queue[1:] {
		for _, r := range near {
			if _, seen := paths[r.to]; r.from == queue[0] && !seen {
				paths[r.to] = append(slices.Clip(paths[r.from]), r)
				queue = append(queue, r.to)
			}
		}
	}
	return paths
}

func joinRelations(list []relation) string {
	var parts []string
	for _, r := range list {
		if !slices.Contains(parts, r.String()) {
			parts = append(parts, r.String())
		}
	}
	return strings.Join(parts, ", and ")
}

// refuseContradictions reports the first pair of rules that exclude each other.
func (c *Converter) refuseContradictions(near, apart []relation) {
	refuse := func(r relation, but string) {
		c.Add(manifest.Error, affinityRule, r.pos, r.from.Name, "%s, but %s; remove one of them", r, but)
	}
	for i := range c.Out.Services {
		paths := requiredNeighbors(&c.Out.Services[i], near)
		for _, r := range apart {
			from, hasFrom := paths[r.from]
			if to, hasTo := paths[r.to]; hasFrom && hasTo {
				refuse(r, joinRelations(slices.Concat(from, to)))
				return
			}
		}
	}
	for _, r := range near {
		if why := c.compareConstraints(r, areDisjoint); why != "" && len(r.from.Placement.Affinity) > 0 {
			refuse(r, why)
			return
		}
	}
	for _, r := range apart {
		why := c.compareConstraints(r, selectOneNode)
		if r.to.IsGlobal() && len(r.to.Placement.Constraints) == 0 {
			pos, _ := c.Locate("services", r.to.Name, "deploy", "mode")
			why = relation{pos: pos, text: r.to.Name + " runs on every node"}.String()
		}
		if why != "" {
			refuse(r, why)
			return
		}
	}
}

// constraint is a placement constraint in lowercase, except for the name of a label.
type constraint struct {
	key, value string
	isEqual    bool
}

func splitConstraint(text string) (out constraint) {
	text = strings.Join(strings.Fields(text), "")
	if out.key, out.value, out.isEqual = strings.Cut(text, "=="); !out.isEqual {
		out.key, out.value, _ = strings.Cut(text, "!=")
	}
	out.value = strings.ToLower(out.value)
	return out
}

// areDisjoint reports whether no node can meet both constraints. Addresses and architectures have several spellings.
func areDisjoint(a, b constraint) bool {
	if a.key != b.key || a.key == "node.ip" || a.key == "node.platform.arch" {
		return false
	}
	return a.isEqual && b.isEqual && a.value != b.value || a.isEqual != b.isEqual && a.value == b.value
}

func selectOneNode(a, b constraint) bool {
	return a == b && a.isEqual && (a.key == "node.hostname" || a.key == "node.id")
}

// compareConstraints describes the first pair of constraints of two related services that conflicts, or returns "".
func (c *Converter) compareConstraints(r relation, conflicts func(a, b constraint) bool) string {
	written := func(s *manifest.Service, i int) relation {
		pos, _ := c.Locate("services", s.Name, "deploy", "placement", "constraints")
		return relation{pos: pos, text: s.Name + " requires " + s.Placement.Constraints[i]}
	}
	for i, a := range r.from.Placement.Constraints {
		for k, b := range r.to.Placement.Constraints {
			if conflicts(splitConstraint(a), splitConstraint(b)) {
				return joinRelations([]relation{written(r.from, i), written(r.to, k)})
			}
		}
	}
	return ""
}

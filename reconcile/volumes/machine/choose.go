package machine

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Request asks for the nodes of a slot's new task.
type Request struct {
	Slot   int
	Looker *Looker
	// Home is the node of the slot's recorded data, or of the data that it shares. It may be empty.
	Home string
	// Homes has the slot's records on that node.
	Homes []state.Volume
	// Linked are the services that will run on the same node, because they share data that does not exist yet.
	Linked []data.User
	// Inherited returns the residence of a removed service that had the same host paths.
	Inherited func() state.Residence
	// Neighbors returns the nodes that suit a first placement, best first.
	Neighbors func() []Neighbor
	// Recorded returns the nodes that have a volume record with a home key, including the planned ones.
	Recorded func(key string) []string
	// Fits reports whether a node can run the task now.
	Fits func(node string) bool
	// IsServing is set for an update whose old version still runs. AwaitsRetry is set if it has stalled for lack of
	// files: those that appear afterward may be a copy in progress.
	IsServing, AwaitsRetry bool
	// Assumes makes a choice without the findings that are still missing.
	Assumes bool
}

// Neighbor is a node that runs something related to the service.
type Neighbor struct {
	Node string
	Why  string
	// Decides is set if the service or its stack is already there. Such a node is chosen among several with files.
	Decides bool
}

// Choice is the answer to a Request. The zero Choice allows every node.
type Choice struct {
	// Nodes are the allowed ones, if the host matters.
	Nodes []string
	// Preferred are tried first, in order.
	Preferred []Neighbor
	// Why completes the sentence "It runs there, because".
	Why string
	// Blocker says why the slot gets no task.
	Blocker state.Reason
}

// chooser answers one Request.
type chooser struct {
	*Service
	Request
	eligible []string
}

// Choose returns the nodes for a new task.
func (s *Service) Choose(r Request) Choice {
	c := &chooser{Service: s, Request: r}
	misses := r.Looker.misses
	choice := c.withoutSuperseded(c.choose())
	if r.Looker.misses > misses && !r.Assumes {
		return Choice{Blocker: lookingReason}
	}
	return choice
}

func (c *chooser) choose() Choice {
	isHomeExcluded := c.View.Nodes.Has(c.Home) && c.Nodes.Excludes(c.Spec, c.Home)
	isFree := len(c.Paths)+len(c.Hardware) == 0 && !c.Stays()
	if isFree && !isHomeExcluded && len(c.Linked) == 0 {
		return Choice{}
	}
	var linked []*manifest.Service
	for _, user := range c.Linked {
		linked = append(linked, user.Spec)
	}
	if c.eligible = c.Eligible(linked...); len(c.eligible) == 0 { // the scheduler explains that
		return Choice{}
	}
	last := c.Residence(c.Slot)
	if last.Node == "" {
		last = c.Inherited()
	}
	switch pin := c.Pin(); {
	case isHomeExcluded:
		return c.leaveHome()
	case c.Home != "":
		return c.followHome(last)
	case pin != "":
		return Choice{Nodes: []string{pin}, Why: "it uses " + c.Tie + " there"}
	case last.Node != "" && !isFree && !c.addsPaths(last):
		return c.leave(last)
	}
	return c.placeFirst()
}

// addsPaths reports whether the service could stay where it is, but mounts paths that it did not have there.
func (c *chooser) addsPaths(last state.Residence) bool {
	isNew := func(p Path) bool { return !slices.Contains(last.Paths, p.Name) }
	return slices.Contains(c.eligible, last.Node) && !nodes.IsAbsent(c.View, last.Node) && slices.ContainsFunc(c.Paths, isNew)
}

// having returns those of the nodes that have files at a path, other than an outdated original.
func (c *chooser) having(among []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(among), func(node string) bool {
		return c.View.Volumes.Has(state.VolumeKey(node, manifest.VolumeSuperseded, name)) || c.Looker.at(node, name) != state.FoundFiles
	})
}

// favor returns those of the nodes that have each thing, and ignores what none of them has.
func (c *chooser) favor(among, names []string) []string {
	if len(among) < 2 {
		return among
	}
	left := among
	for _, name := range names {
		if both := intersect(left, c.having(among, name)); len(both) > 0 {
			left = both
		}
	}
	return left
}

func intersect(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(node string) bool { return !slices.Contains(b, node) })
}

// followHome returns the node of the slot's data. If that data has moved, the other files must have followed.
func (c *chooser) followHome(last state.Residence) Choice {
	if last.Node == "" || last.Node == c.Home {
		return Choice{}
	}
	former := c.formerUse()
	for _, p := range c.Paths {
		old, had := former.counterpart(p)
		staysThere := old.Key == "" || c.recordOn(last.Node, old) != nil && c.recordOn(c.Home, p) == nil
		if had && staysThere && len(c.mayTake([]string{c.Home}, last.Node, old, p)) == 0 {
			return Choice{Blocker: c.explainMissing(p.Name, last.Node, []string{c.Home})}
		}
	}
	return Choice{}
}

// mayTake returns those of the nodes that have at a path whatever the service had at the old one on another node.
func (c *chooser) mayTake(among []string, from string, old, p Path) []string {
	there := c.Looker.at(from, old.Name)
	lacksFiles := func(node string) bool {
		found := c.Looker.at(node, p.Name)
		return found != state.FoundFiles && found != state.NotAsked
	}
	able := slices.DeleteFunc(slices.Clone(among), lacksFiles)
	if there == state.FoundNothing || there == state.NoAnswer && c.wasEmpty(from, old.Name) {
		return among
	}
	return able
}

// wasEmpty reports whether a path had no files when the service last ran on a node.
func (c *chooser) wasEmpty(node, name string) bool {
	e, _ := state.EmptyMounts.Get(c.View, c.Key())
	_, isListed := e.Value.Elsewhere[name]
	return isListed && e.Value.Node == node
}

// leaveHome handles constraints that exclude the node of the slot's data. Only host paths can move without a command.
func (c *chooser) leaveHome() Choice {
	isManaged := func(vol state.Volume) bool { return vol.Kind != manifest.MountBind }
	if len(c.Homes) == 0 { // the data is that of a linked service, and the scheduler explains that
		return Choice{}
	}
	if slices.ContainsFunc(c.Homes, isManaged) {
		return Choice{Blocker: c.explainUnmoved(c.Home, c.Homes)}
	}
	return c.leave(state.Residence{Node: c.Home})
}

// leave returns the nodes that can take over from the one on which the service last ran. That one stays the first
// choice if it is still eligible.
func (c *chooser) leave(last state.Residence) Choice {
	from := last.Node
	mayStay := slices.Contains(c.eligible, from) && !nodes.IsAbsent(c.View, from)
	if mayStay && c.Fits(from) {
		return Choice{Nodes: []string{from}}
	}
	others := slices.DeleteFunc(slices.Clone(c.eligible), func(node string) bool { return node == from })
	able := others
	var unmoved []state.Volume
	var optional []string
	lacking := ""
	copied := ""
	former := c.formerUse()
	for _, p := range c.Paths {
		old, had := former.counterpart(p)
		record := c.recordOn(from, old)
		isNew := !had && !slices.Contains(last.Paths, p.Name)
		if record == nil && (isNew || old.Key != "") { // an operator may have given it up
			optional = append(optional, p.Name)
			continue
		}
		if record != nil && !data.StaysBehind(c.View, c.Stack, *record) && !c.hasLeft(from, old) {
			unmoved = append(unmoved, *record)
		}
		able = intersect(able, c.mayTake(others, from, old, p))
		if len(able) == 0 {
			lacking = cmp.Or(lacking, p.Name)
		}
		if c.Looker.at(from, old.Name) == state.FoundFiles {
			copied = cmp.Or(copied, p.Name)
		}
	}
	able = c.favor(able, slices.Concat(optional, c.Hardware))
	switch {
	case mayStay && len(unmoved) > 0:
		return Choice{Nodes: []string{from}, Why: "its data is there"}
	case mayStay:
		return Choice{Nodes: append([]string{from}, able...)}
	case len(unmoved) > 0:
		return Choice{Blocker: c.explainUnmoved(from, unmoved)}
	case len(others) == 0:
		return Choice{}
	case len(able) == 0:
		return Choice{Blocker: c.explainMissing(lacking, from, others)}
	case c.IsServing && c.AwaitsRetry && copied != "":
		return Choice{Blocker: c.explainCopying(copied, able)}
	}
	return Choice{Nodes: able}
}

// hasLeft reports whether a node is known to have no files at a path.
func (c *chooser) hasLeft(node string, p Path) bool {
	found := c.Looker.at(node, p.Name)
	return found == state.FoundNothing || found == state.FoundGone
}

// placeFirst chooses for a slot that has not used these host paths yet.
func (c *chooser) placeFirst() Choice {
	use, stays := c.groupUse()
	if !use.IsAny() || len(c.eligible) == 1 {
		return Choice{}
	}
	neighbors := c.Neighbors()
	able, found, holders := c.findFiles(use)
	isDecider := func(n Neighbor) bool { return n.Decides && slices.Contains(able, n.Node) }
	decider := slices.IndexFunc(neighbors, isDecider)
	silent := c.silentNodes(use)
	switch {
	case found == "" && len(silent) > 0 && decider < 0:
		return Choice{Blocker: c.explainSilence(use.Paths[0].Name, silent)}
	case found == "":
		choice := Choice{Nodes: c.favor(able, use.Hardware), Preferred: neighbors}
		if len(choice.Nodes) < len(able) {
			choice.Why = "that node has " + state.ListSome(use.Hardware)
		}
		return choice
	case len(able) == 0:
		return Choice{Blocker: c.explainAmbiguity("its host paths have their files on different nodes", holders)}
	}
	why := "the files of " + found + " are there"
	if decider >= 0 {
		return Choice{Nodes: able, Preferred: neighbors[decider : decider+1], Why: why}
	}
	if able = c.favor(able, use.Hardware); len(able) > 1 && stays {
		return Choice{Blocker: c.explainAmbiguity(found+" has files on several nodes", able)}
	}
	return Choice{Nodes: able, Why: why}
}

// groupUse returns what the service and those linked to it use, and whether any of them will stay on its node.
func (c *chooser) groupUse() (use Use, stays bool) {
	use = c.Use
	stays = c.Stays()
	for _, user := range c.Linked {
		other := NewService(c.View, c.Nodes, user)
		use.Tie = cmp.Or(use.Tie, other.Tie)
		use.Paths = slices.Concat(use.Paths, other.Paths)
		use.Hardware = slices.Concat(use.Hardware, other.Hardware)
		stays = stays || other.Stays()
	}
	return use, stays
}

// findFiles returns the eligible nodes that have all the files that any of them has. It also returns the path that
// the fewest have, or "" if all paths are new, and the nodes that have any.
func (c *chooser) findFiles(use Use) (able []string, rarest string, holders []string) {
	able = c.eligible
	fewest := 0
	for _, p := range use.Paths {
		// A directory to which another service writes counts even while it is empty.
		writers := c.Recorded(cmp.Or(p.Key, data.Key(manifest.MountBind, p.Name)))
		with := intersect(c.eligible, slices.Concat(c.having(c.eligible, p.Name), writers))
		if len(with) == 0 {
			continue
		}
		if rarest == "" || len(with) < fewest {
			rarest = p.Name
			fewest = len(with)
		}
		able = intersect(able, with)
		holders = intersect(c.eligible, slices.Concat(holders, with))
	}
	return able, rarest, holders
}

// silentNodes returns the eligible nodes that may have files, but do not answer.
func (c *chooser) silentNodes(use Use) []string {
	return slices.DeleteFunc(slices.Clone(c.eligible), func(node string) bool {
		return !slices.ContainsFunc(use.Paths, func(p Path) bool { return c.Looker.at(node, p.Name) == state.NoAnswer })
	})
}

// OnlyNode returns the one node that the constraints or the files of the service leave, or "".
func (s *Service) OnlyNode(l *Looker) string {
	c := &chooser{Service: s, eligible: s.Eligible()}
	c.Looker = l
	c.Recorded = func(string) []string { return nil }
	able := c.eligible
	if len(able) > 1 {
		able, _, _ = c.findFiles(s.Use)
	}
	if len(able) != 1 {
		return ""
	}
	return able[0]
}

package machine

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var lookingReason = state.Reason{ID: catalog.PlacementLooking, Message: "the nodes are being asked for its host paths"}

// NeedsOperator reports whether a reason is one of this package that waiting does not resolve.
func NeedsOperator(why state.Reason) bool {
	return slices.Contains([]string{catalog.PlacementAmbiguous, catalog.PlacementFilesMissing, catalog.PlacementDataNotMoved, catalog.PlacementSuperseded}, why.ID)
}

func listNodes(v *state.View, ids []string) string {
	var names []string
	for _, id := range ids {
		names = append(names, v.NodeName(id))
	}
	slices.Sort(names)
	return state.ListSome(names)
}

// ConstraintFor returns the quoted line that sends the service to a node.
func (s *Service) ConstraintFor(node string) string {
	hostname := s.Nodes.Hostname(node)
	constraint := "node.hostname == " + hostname
	for id := range s.View.Nodes.All() {
		if id != node && s.Nodes.Hostname(id) == hostname {
			constraint = "node.id == " + node
		}
	}
	if !isCompose(s.Spec) {
		return "a constraint for `" + constraint + "`"
	}
	return "`deploy: {placement: {constraints: [" + constraint + "]}}`"
}

// firstByName returns the node for an example.
func (s *Service) firstByName(ids []string) string {
	return slices.MinFunc(ids, func(a, b string) int { return cmp.Compare(s.View.NodeName(a), s.View.NodeName(b)) })
}

func (c *chooser) explainAmbiguity(problem string, holders []string) state.Reason {
	example := c.firstByName(holders)
	return plan.Reasonf(catalog.PlacementAmbiguous, "%s (%s), and nothing says where %s belongs", problem, listNodes(c.View, holders), c.Key()).
		Advise("add %s to the service to run it on %s, or name another node", c.ConstraintFor(example), c.View.NodeName(example))
}

func (c *chooser) explainSilence(name string, silent []string) state.Reason {
	why := plan.Reasonf(catalog.PlacementAmbiguous, "no node that answers has files in %s, but %s may have them", name, listNodes(c.View, silent))
	answering := slices.DeleteFunc(slices.Clone(c.eligible), func(node string) bool { return slices.Contains(silent, node) })
	if len(answering) == 0 {
		return why.Advise("bring back %s", listNodes(c.View, silent))
	}
	example := c.firstByName(answering)
	return why.Advise("bring back %s, or add %s to the service to start it empty on %s",
		listNodes(c.View, silent), c.ConstraintFor(example), c.View.NodeName(example))
}

func (c *chooser) explainMissing(name, from string, others []string) state.Reason {
	origin := c.View.NodeName(from)
	if nodes.IsAbsent(c.View, from) {
		origin = nodes.DescribeAbsent(c.View, from)
	}
	then := "and it starts there"
	if c.IsServing {
		then = "and then run `gitopsctl retry " + c.Stack + "`"
	}
	return plan.Reasonf(catalog.PlacementFilesMissing, "the files of %s were not found on %s; %s had them on %s",
		name, listNodes(c.View, others), c.Key(), origin).
		Advise("copy or mount them on %s, %s", c.View.NodeName(c.firstByName(others)), then)
}

func (c *chooser) explainCopying(name string, able []string) state.Reason {
	return plan.Reasonf(catalog.PlacementFilesMissing, "%s has gained files on %s, but they may be incomplete", name, listNodes(c.View, able)).
		Advise("once the copy has finished, run `gitopsctl retry %s`", c.Stack)
}

// explainUnmoved names the data that is still on a node which the service has to leave, and the commands that move it.
func (c *chooser) explainUnmoved(from string, left []state.Volume) state.Reason {
	var names, forget []string
	canCopy := true
	for _, vol := range left {
		names = append(names, vol.Name)
		forget = append(forget, "`gitopsctl volume forget "+manifest.ShellWord(data.CopyKey(vol))+" --force`")
		canCopy = canCopy && (volumes.IsPortable(c.Declarations, vol) || c.Declarations.HostPathOf(vol.Kind, vol.Name) != "")
	}
	origin := c.View.NodeName(from)
	target := c.View.NodeName(c.firstByName(c.eligible))
	why := plan.Reasonf(catalog.PlacementDataNotMoved, "%s has to leave %s, which has its data (%s)", c.Key(), origin, state.ListSome(names))
	useTarget := "To use what " + target + " has instead, even nothing, run " + strings.Join(forget, " and ")
	switch {
	case nodes.IsAbsent(c.View, from):
		return why.Advise("bring back %s", origin).Advise("%s", useTarget)
	case c.Residence(c.Slot).Node == "" && c.Inherited().Node == from: // a move could not restart its predecessor
		return why.Advise("restore its old name, and rename it after the move").Advise("%s", useTarget)
	case !canCopy:
		return why.Advise("revert the change").Advise("%s", useTarget)
	case c.hasFilesOnTarget(left):
		why = why.Restate("%s, and %s has other files there", why.Message, target)
		return why.Advise("move those away, and run `gitopsctl volume move %s %s`", manifest.ShellWord(c.refer(left[0])), target).Advise("%s", useTarget)
	}
	return why.Advise("run `gitopsctl volume move %s %s`", manifest.ShellWord(c.refer(left[0])), target)
}

// hasFilesOnTarget reports whether a move would refuse to replace what its destination has at one of the host paths.
func (c *chooser) hasFilesOnTarget(left []state.Volume) bool {
	target := c.firstByName(c.eligible)
	former := c.formerUse()
	return slices.ContainsFunc(c.Paths, func(p Path) bool {
		old, _ := former.counterpart(p)
		isLeft := slices.ContainsFunc(left, func(vol state.Volume) bool { return vol.Name == old.Name })
		isSuperseded := c.View.Volumes.Has(state.VolumeKey(target, manifest.VolumeSuperseded, p.Name))
		return isLeft && !isSuperseded && c.Looker.at(target, p.Name) == state.FoundFiles
	})
}

// refer returns the name of a volume for a command, or its key if others have that name.
func (c *chooser) refer(vol state.Volume) string {
	for key, e := range c.View.Volumes.All() {
		if e.Value.Name == vol.Name && key != data.CopyKey(vol) {
			return data.CopyKey(vol)
		}
	}
	return vol.Name
}

func (c *chooser) explainSuperseded(vol state.Volume) state.Reason {
	return plan.Reasonf(catalog.PlacementSuperseded, "%s on %s is outdated, because its data has moved to another node",
		vol.Name, c.View.NodeName(vol.Node)).
		Advise("run the service on that node instead, or run `gitopsctl volume forget %s` to use the outdated files", manifest.ShellWord(data.CopyKey(vol)))
}

// ExplainPin says why the service waits for its node, which where describes.
func (s *Service) ExplainPin(id, where string) state.Reason {
	return plan.Reasonf(id, "it uses %s on %s", s.What(), where)
}

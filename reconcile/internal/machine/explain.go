package machine

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reasons that concern the machine of a service.
const (
	ReasonLooking      = "placement.looking"
	ReasonAmbiguous    = "placement.ambiguous"
	ReasonFilesMissing = "placement.files-missing"
	ReasonDataNotMoved = "placement.data-not-moved"
	ReasonPinned       = "placement.pinned"
	ReasonEmpty        = "placement.empty-directory"
)

var lookingReason = state.Reason{ID: ReasonLooking, Message: "the nodes are being asked for its host paths"}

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
	return plan.Reasonf(ReasonAmbiguous, "%s (%s), and nothing says where %s belongs", problem, listNodes(c.View, holders), c.Key()).
		Advise("add %s to the service to run it on %s, or name another node", c.ConstraintFor(example), c.View.NodeName(example))
}

func (c *chooser) explainSilence(name string, silent []string) state.Reason {
	why := plan.Reasonf(ReasonAmbiguous, "no node that answers has files in %s, but %s may have them", name, listNodes(c.View, silent))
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
	return plan.Reasonf(ReasonFilesMissing, "the files of %s were not found on %s; %s had them on %s",
		name, listNodes(c.View, others), c.Key(), origin).
		Advise("copy or mount them on %s, and it starts there", c.View.NodeName(c.firstByName(others)))
}

// explainUnmoved names the data that is still on a node which the service has to leave, and the commands that move it.
func (c *chooser) explainUnmoved(from string, left []state.Volume) state.Reason {
	var names, forget []string
	isPortable := true
	for _, vol := range left {
		names = append(names, vol.Name)
		forget = append(forget, "`gitopsctl volume forget "+data.CopyKey(vol)+" --force`")
		isPortable = isPortable && volumes.IsPortable(c.Declarations, vol)
	}
	origin := c.View.NodeName(from)
	target := c.View.NodeName(c.firstByName(c.eligible))
	why := plan.Reasonf(ReasonDataNotMoved, "%s may no longer run on %s, which has its data (%s)",
		c.Key(), origin, state.ListSome(names))
	useTarget := "To use what " + target + " has instead, even nothing, run " + strings.Join(forget, " and ")
	switch {
	case nodes.IsAbsent(c.View, from):
		return why.Advise("bring back %s", origin).Advise("%s", useTarget)
	case isPortable:
		return why.Advise("run `gitopsctl volume move %s %s`", left[0].Name, target)
	}
	return why.Advise("run `gitopsctl stop %s`, move the files to %s, and run `gitopsctl start %[1]s`", c.Key(), target).
		Advise("%s", useTarget)
}

// ExplainPin says why the service waits for its node, which where describes.
func (s *Service) ExplainPin(id, where string) state.Reason {
	return plan.Reasonf(id, "it uses %s on %s", s.What(), where)
}

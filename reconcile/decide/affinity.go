package decide

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// brokenAffinity returns why affinity requires the service's tasks to leave a node, or "". A task follows its
// neighbor only to another node, so it keeps running while the neighbor has no task at all.
func (s *serviceRun) brokenAffinity(target *manifest.Service, n *schedule.Node) string {
	if n == nil || n.Availability == schedule.Gone || target.Job() {
		return ""
	}
	for _, name := range target.Placement.Affinity {
		if isThere, isElsewhere := s.board().Runs(state.ServiceKey(s.name, name), n.ID); !isThere && isElsewhere {
			return fmt.Sprintf("needs a task of %s, which %s does not run", name, s.v.NodeName(n.ID))
		}
	}
	claimed := s.claimedNodes(target)
	for _, name := range target.Placement.AntiAffinity {
		isThere, _ := s.board().Runs(state.ServiceKey(s.name, name), n.ID)
		if isThere && s.yieldsTo(target, name) || slices.Contains(claimed[name], n.ID) {
			return fmt.Sprintf("avoids %s, which is on %s", name, s.v.NodeName(n.ID))
		}
	}
	return ""
}

// claimedNodes returns, for each service that this one yields to, the nodes that it cannot do without: those with its
// data, or the only one that meets its constraints. Otherwise it could not return after a stop.
func (s *serviceRun) claimedNodes(target *manifest.Service) (out map[string][]string) {
	for _, name := range target.Placement.AntiAffinity {
		if !s.yieldsTo(target, name) {
			continue
		}
		other, _ := s.spec(s.release.Services[name])
		var nodes []string
		for slot := 1; slot <= other.Replicas; slot++ {
			run := s.newServiceRun(name)
			if home := cmp.Or(run.homeNode(other, slot), run.hostUser(other).Pin()); home != "" {
				nodes = append(nodes, home)
			}
		}
		if eligible := s.ix.nodes.MatchingNodes(other); len(nodes) == 0 && len(eligible) == 1 && s.v.Nodes.Len() > 1 {
			nodes = eligible
		}
		if out == nil {
			out = map[string][]string{}
		}
		out[name] = nodes
	}
	return out
}

// yieldsTo reports whether this service is the one to leave a node that it must not share with another. That is the
// one that is less tied to the node, or else the later one by name.
func (s *serviceRun) yieldsTo(target *manifest.Service, name string) bool {
	other, ok := s.spec(s.release.Services[name])
	if !ok {
		return false // it is being removed
	}
	tie := func(spec *manifest.Service) int {
		if spec.IsGlobal() {
			return 3
		}
		for range data.LocalMounts(s.stackDeclarations(), spec) {
			return 2
		}
		if s.hostUser(spec).Stays() {
			return 2
		}
		if len(spec.Placement.Affinity) > 0 {
			return 1
		}
		return -len(s.ix.nodes.MatchingNodes(spec))
	}
	own, others := tie(target), tie(other)
	return own < others || own == others && s.service > name
}

// colocate restricts a task to the node of the service whose namespaces or volumes it uses. It
// returns why the task has to wait, or "".
func (s *serviceRun) colocate(ask *schedule.Ask) string {
	joined := ask.Spec.JoinedService()
	if joined == "" || ask.Home != "" || ask.Node != "" {
		return ""
	}
	var best state.Task // the newest task of the lowest slot
	for _, e := range s.v.TasksOf(state.ServiceKey(s.name, joined)) {
		t := &e.Value
		isBetter := t.Slot < best.Slot || (t.Slot == best.Slot && t.Gen > best.Gen)
		if t.Desired != state.DesiredStop && (best.Node == "" || isBetter) {
			best = *t
		}
	}
	if ask.Node = best.Node; ask.Node == "" && s.dry == nil {
		return fmt.Sprintf("waiting for a task of %s, whose namespaces or volumes it shares", joined)
	}
	return ""
}

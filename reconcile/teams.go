package reconcile

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/team"
)

// TeamNodes returns the nodes as the limits of a source see them, by ID.
func TeamNodes(v *state.View) (out []team.Node) {
	ix := &Index{v: v, teams: &team.Settings{}}
	for id := range v.Nodes.All() {
		n := ix.node(id)
		out = append(out, team.Node{Name: n.Name, Facts: &n.Facts})
	}
	return out
}

// IsNodeAllowed reports whether the source of a service, given as stack/service, may use a node.
func IsNodeAllowed(v *state.View, service, node string) bool {
	stack, _, _ := strings.Cut(service, "/")
	n := NewIndex(v).node(node)
	return n == nil || !n.Barred[stack]
}

// barredStacks returns the stacks whose source may not use a node, or nil.
func (ix *Index) barredStacks(n team.Node) (barred map[string]bool) {
	if ix.teams == nil {
		e, _ := team.Published.Get(ix.v, "")
		ix.teams = &e.Value
	}
	if len(ix.teams.Sources) == 0 {
		return nil
	}
	allowed := map[string]bool{} // by source
	for name, e := range ix.v.Stacks.All() {
		source := e.Value.Source
		if _, known := allowed[source]; !known {
			allowed[source] = ix.teams.Of(source).AllowsNode(n.Name, n.Facts)
		}
		if !allowed[source] {
			if barred == nil {
				barred = map[string]bool{}
			}
			barred[name] = true
		}
	}
	return barred
}

// hasOldBarredStacks reports whether the changes up to v affect the result of barredStacks.
func (ix *Index) hasOldBarredStacks(v *state.View) bool {
	if ix.teams == nil {
		return false
	}
	was, _ := ix.v.Records.Get(team.Published.Key(""))
	if now, _ := v.Records.Get(team.Published.Key("")); now.Version != was.Version {
		return true
	}
	if len(ix.teams.Sources) == 0 {
		return false
	}
	for _, e := range changes(ix.v, v, "stacks", ix.v.Stacks, v.Stacks) {
		from, to := e.old.Value.Source, e.now.Value.Source
		if from != to && (ix.teams.Of(from).Nodes != nil || ix.teams.Of(to).Nodes != nil) {
			return true
		}
	}
	return false
}

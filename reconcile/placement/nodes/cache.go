package nodes

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Cache describes the nodes of a view to the scheduler, each on first use.
type Cache struct {
	v     *state.View
	hosts map[string]*schedule.Node
	teams *team.Settings // see barredStacks
	// marked is a described node that has joined as a secondary worker. Records can switch that off for all of them.
	marked string
}

// NewCache returns an empty cache.
func NewCache(v *state.View) *Cache { return &Cache{v: v} }

// Advance moves the cache to a newer view. It reports false if a description has changed, and the cache is unusable.
func (c *Cache) Advance(v *state.View) bool {
	changed, isComplete := v.Since(c.v.Index, "nodes")
	isCurrent := isComplete && len(changed) == 0 && !c.hasOldBarredStacks(v)
	if c.marked != "" && c.hosts[c.marked].Secondary != v.IsSecondary(c.marked) {
		isCurrent = false
	}
	c.v = v
	return isCurrent
}

// Get returns the scheduler's view of a node, or nil.
func (c *Cache) Get(id string) *schedule.Node {
	if n, ok := c.hosts[id]; ok {
		return n
	}
	e, ok := c.v.Nodes.Get(id)
	if !ok {
		return nil
	}
	n := &schedule.Node{Name: e.Value.Name, CPU: e.Value.CPU, Memory: e.Value.Memory, Generic: e.Value.Generic}
	n.Facts = manifest.Facts{
		ID:           id,
		Hostname:     cmp.Or(e.Value.Hostname, e.Value.Name, id),
		Addr:         e.Value.Addr,
		Worker:       e.Value.Role == state.RoleWorker,
		Platform:     e.Value.Platform,
		Labels:       e.Value.Labels,
		EngineLabels: e.Value.EngineLabels,
		OutsidePool:  e.Value.OutsidePool,
	}
	n.Barred = c.barredStacks(team.Node{Name: n.Name, Facts: &n.Facts})
	if e.Value.Secondary && e.Value.Role == state.RoleWorker {
		n.Secondary = c.v.IsSecondary(id)
		c.marked = id
	}
	if e.Value.Stuck != "" || IsUnheard(c.v, id) {
		n.Availability = schedule.Stuck
	}
	switch e.Value.Availability { // the operator's setting takes precedence
	case state.Paused:
		n.Availability = schedule.Paused
	case state.Drained:
		n.Availability = schedule.Drains
	}
	if e.Value.Gone != nil || e.Value.Joining() { // a joining node cannot run tasks yet
		n.Availability = schedule.Gone
	}
	if c.hosts == nil {
		c.hosts = map[string]*schedule.Node{}
	}
	c.hosts[id] = n
	return n
}

// All returns the scheduler's view of all nodes.
func (c *Cache) All() []schedule.Node {
	nodes := make([]schedule.Node, 0, c.v.Nodes.Len())
	for id := range c.v.Nodes.All() {
		nodes = append(nodes, *c.Get(id))
	}
	return nodes
}

// MeetsConstraints reports whether a node is in the cluster and matches a service's constraints.
func (c *Cache) MeetsConstraints(spec *manifest.Service, node string) bool {
	n := c.Get(node)
	if n == nil {
		return false
	}
	active := *n
	active.Availability = schedule.Active
	return schedule.TermsOf(spec, nil).Unfit(&active) == ""
}

// Excludes is the opposite of [Cache.MeetsConstraints], except that a service without constraints excludes no removed node.
func (c *Cache) Excludes(spec *manifest.Service, node string) bool {
	n := c.Get(node)
	return (spec.IsConstrained() || n != nil && n.OutsidePool) && !c.MeetsConstraints(spec, node)
}

// Hostname returns the value of node.hostname for a node.
func (c *Cache) Hostname(id string) string {
	if n := c.Get(id); n != nil {
		return n.Facts.Hostname
	}
	return c.v.NodeName(id)
}

// MatchingNodes returns the nodes that meet a service's constraints.
func (c *Cache) MatchingNodes(spec *manifest.Service) (out []string) {
	constraints, _ := manifest.ParseConstraints(spec.Placement.Constraints) // validated when it was rendered
	for id := range c.v.Nodes.All() {
		if spec.Allows(c.v.NodeName(id), &c.Get(id).Facts, constraints) {
			out = append(out, id)
		}
	}
	return out
}

// barredStacks returns the stacks whose source may not use a node, or nil.
func (c *Cache) barredStacks(n team.Node) (barred map[string]bool) {
	if c.teams == nil {
		e, _ := team.Published.Get(c.v, "")
		c.teams = &e.Value
	}
	if len(c.teams.Sources) == 0 {
		return nil
	}
	allowed := map[string]bool{} // by source
	for name, e := range c.v.Stacks.All() {
		source := e.Value.Source
		if _, known := allowed[source]; !known {
			allowed[source] = c.teams.Of(source).AllowsNode(n.Name, n.Facts)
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
func (c *Cache) hasOldBarredStacks(v *state.View) bool {
	if c.teams == nil {
		return false
	}
	was, _ := c.v.Records.Get(team.Published.Key(""))
	if now, _ := v.Records.Get(team.Published.Key("")); now.Version != was.Version {
		return true
	}
	if len(c.teams.Sources) == 0 {
		return false
	}
	stacks, _ := v.Since(c.v.Index, "stacks")
	return slices.ContainsFunc(stacks, func(name string) bool {
		from, to := lookup.Stack(c.v, name).Source, lookup.Stack(v, name).Source
		return from != to && (c.teams.Of(from).Nodes != nil || c.teams.Of(to).Nodes != nil)
	})
}

// Desired returns how many tasks a service should have: its replicas, one per eligible and
// reachable node, or zero if it is scheduled.
func Desired(v *state.View, stack string, spec *state.Spec) int {
	if spec.Service.Schedule != nil {
		return 0
	}
	if !spec.Service.IsGlobal() {
		svc, _ := v.Services.Get(state.ServiceKey(stack, spec.Service.Name))
		return rollout.WantedReplicas(v, &svc.Value, &spec.Service)
	}
	pins := NewCache(v).GlobalSlots(stack, &spec.Service, spec.Platforms)
	maps.DeleteFunc(pins, func(_ int, node string) bool { return IsAbsent(v, node) })
	return len(pins)
}

// ExplainNoEligibleNode returns a reason if no node is eligible for a global service. That is not
// an error, but it may reveal a mistyped constraint.
func ExplainNoEligibleNode(v *state.View, spec *state.Spec) state.Reason {
	c := NewCache(v)
	var nodes []*schedule.Node
	for id := range v.Nodes.All() {
		nodes = append(nodes, c.Get(id))
	}
	why := schedule.TermsOf(&spec.Service, spec.Platforms).Refusal(nodes)
	if why == "" {
		return state.Reason{}
	}
	return state.Reason{ID: catalog.TaskUnplaced, Message: why}
}

// GlobalSlots assigns a slot of a global service to each eligible node: the slot of its task, else the slot whose data it
// holds, else the lowest free one. A paused or lost node keeps its task and gets no new one. A
// finished task is not recreated because its node changed.
func (c *Cache) GlobalSlots(stack string, target *manifest.Service, platforms []string) map[int]string {
	key := state.ServiceKey(stack, target.Name)
	terms := schedule.TermsOf(target, platforms).For(key)
	eligible := map[string]bool{}
	for id := range c.v.Nodes.All() {
		eligible[id] = terms.Eligible(c.Get(id))
	}
	newest := map[int]state.Task{}
	for _, e := range c.v.TasksOf(key) {
		t := e.Value
		r, _ := c.v.Reports.Get(t.ID)
		if n := c.Get(t.Node); n != nil &&
			(n.Availability.Keeps() || n.Availability == schedule.Gone || r.Value.HasFinished()) {
			eligible[t.Node] = eligible[t.Node] || t.Desired != state.DesiredStop
		}
		if was, ok := newest[t.Slot]; !ok || was.Gen < t.Gen {
			newest[t.Slot] = t
		}
	}
	out, has := map[int]string{}, map[string]bool{}
	slots := slices.SortedFunc(maps.Keys(newest), func(a, b int) int {
		return cmp.Or(cmp.Compare(stopRank(newest[a]), stopRank(newest[b])), cmp.Compare(a, b))
	})
	for _, slot := range slots {
		if id := newest[slot].Node; eligible[id] && !has[id] {
			out[slot], has[id] = id, true
		}
	}
	data := c.slotData(stack, target)
	next := 1
	for id := range c.v.Nodes.All() {
		if !eligible[id] || has[id] {
			continue
		}
		slot := 0
		for _, n := range state.Keys(data) {
			if _, taken := newest[n]; data[n] == id && !taken && slot == 0 {
				slot = n
			}
		}
		for ; slot == 0; next++ {
			_, taken := newest[next]
			if _, other := data[next]; !taken && !other {
				slot = next
			}
		}
		out[slot] = id
	}
	return out
}

func stopRank(t state.Task) int {
	if t.Desired == state.DesiredStop {
		return 1
	}
	return 0
}

// slotData maps each slot to the node that holds its anonymous volumes.
func (c *Cache) slotData(stack string, target *manifest.Service) map[int]string {
	out := map[int]string{}
	for i := range target.Containers {
		prefix := stack + "/" + target.Containers[i].Name + "."
		for id := range c.v.Nodes.All() {
			for _, e := range c.v.Volumes.Below(state.VolumeKey(id, manifest.MountAnonymous, prefix)) {
				if e.Value.Service == target.Name {
					out[e.Value.Slot] = id
				}
			}
		}
	}
	return out
}

// MayDisplace reports whether the tasks of a spec may have to leave a node, which may be nil.
func MayDisplace(n *schedule.Node, spec *manifest.Service) bool {
	if n == nil || n.Availability == schedule.Gone {
		return false
	}
	return n.Availability != schedule.Active || spec.IsConstrained() || n.OutsidePool
}

// TeamNodes returns the nodes as the limits of a source see them, by ID.
func TeamNodes(v *state.View) (out []team.Node) {
	c := &Cache{v: v, teams: &team.Settings{}}
	for id := range v.Nodes.All() {
		n := c.Get(id)
		out = append(out, team.Node{Name: n.Name, Facts: &n.Facts})
	}
	return out
}

// IsNodeAllowed reports whether the source of a service, given as stack/service, may use a node.
func IsNodeAllowed(v *state.View, service, node string) bool {
	n := NewCache(v).Get(node)
	return n == nil || !n.Barred[lookup.StackName(service)]
}

// CheckConstraints returns why a service's constraints exclude a node, or "".
func CheckConstraints(v *state.View, spec *manifest.Service, node string) string {
	if n := NewCache(v).Get(node); MayDisplace(n, spec) {
		return schedule.TermsOf(spec, nil).Unfit(n)
	}
	return ""
}

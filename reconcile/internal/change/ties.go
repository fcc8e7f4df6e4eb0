package change

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the stacks of a revision that depend on each other, because something changes hands.

// TieInput is what [Revision.Ties] needs to know beyond the revision.
type TieInput struct {
	Removed   []string                // the stacks that the revision removes
	IsChanged func(stack string) bool // whether this revision changes what Git wants of a stack
	Files     MountedFiles
}

// pendingStack is a stack whose version in Git has not been deployed yet.
type pendingStack struct {
	name      string
	stored    *state.Stack
	stable    *state.Release  // empty if it has none
	next      *manifest.Stack // nil if it is removed or does not render
	isRemoved bool
}

// holder is a service of the revision, in a pending stack.
type holder struct {
	stack *pendingStack
	spec  *manifest.Service
}

func (h holder) key() string { return state.ServiceKey(h.stack.name, h.spec.Name) }

func (h holder) user() data.User {
	return data.User{Stack: h.stack.name, Declarations: h.stack.next, Spec: h.spec}
}

// loss is what a service that has served gives up.
type loss struct {
	stack    *pendingStack
	old      data.User
	next     *manifest.Service // nil if the service leaves
	holdings []Holding
}

// tying is one run of Revision.Ties.
type tying struct {
	*Revision
	in         TieInput
	pending    []*pendingStack
	unreadable []*pendingStack // those of them that do not render
	ties       map[string]*state.Ties

	// These are built only if something is lost.
	holders     map[Holding][]holder
	served      map[*pendingStack]map[Holding]bool // what each stable release holds
	newServices []holder
	neighbors   map[string][]string // the changed stacks, by network
	lostNames   map[Holding]bool
	isKeptOn    map[string]bool // by network: a name leaves it, and whether that name can stay meanwhile
}

// Ties is the filter that orders the stacks of a revision. It compares what has served with what Git wants, so the
// result also covers earlier commits that have not been deployed. Each stack that gives something up has an entry, even
// if that is empty. [MergeTies] sorts the lists.
func (r *Revision) Ties(in TieInput) map[string]*state.Ties {
	t := tying{Revision: r, in: in, ties: map[string]*state.Ties{}}
	t.findPendingStacks()
	losses := t.findLosses()
	if len(losses) > 0 {
		t.indexHoldings()
		for _, l := range losses {
			t.tieNeighbors(l, t.tieSuccessors(l))
		}
		t.tieCallers()
	}
	t.tieEdits(losses)
	return t.ties
}

// MergeTies returns the union of two ties, with the progress of the first. Each may be nil, and so is an empty result.
func MergeTies(a, b *state.Ties) *state.Ties {
	var out state.Ties
	union := func(list, more []string) []string {
		return slices.Compact(slices.Sorted(slices.Values(slices.Concat(list, more))))
	}
	for _, t := range []*state.Ties{b, a} {
		if t == nil {
			continue
		}
		out.Awaits = union(out.Awaits, t.Awaits)
		out.Follows = union(out.Follows, t.Follows)
		out.Takes = union(out.Takes, t.Takes)
		out.Keeps = union(out.Keeps, t.Keeps)
		for _, service := range state.Keys(t.Calls) {
			if out.Calls == nil {
				out.Calls = map[string][]string{}
			}
			out.Calls[service] = union(out.Calls[service], t.Calls[service])
		}
		out.IsReady = t.IsReady
		out.IsReleased = t.IsReleased
	}
	if len(out.Awaits)+len(out.Follows)+len(out.Takes)+len(out.Calls)+len(out.Keeps) == 0 {
		return nil
	}
	return &out
}

func (t *tying) of(stack string) *state.Ties {
	if t.ties[stack] == nil {
		t.ties[stack] = &state.Ties{}
	}
	return t.ties[stack]
}

func (t *tying) await(stack, other string) {
	if stack != other {
		t.of(stack).Awaits = append(t.of(stack).Awaits, other)
	}
}

func (t *tying) follow(stack, other string) {
	if stack != other {
		t.of(stack).Follows = append(t.of(stack).Follows, other)
	}
}

func (t *tying) findPendingStacks() {
	add := func(name string, isRemoved bool) {
		e, isKnown := t.View.Stacks.Get(name)
		if isKnown && e.Value.Source != t.Source {
			return
		}
		p := &pendingStack{name: name, stored: &e.Value, stable: &state.Release{}, isRemoved: isRemoved}
		p.next = t.Rendered(name)
		if to := e.Value.Stable; to != nil && t.View.Releases.Has(to.Release) {
			p.stable = &t.View.Releases.Ref(to.Release).Value
		}
		t.pending = append(t.pending, p)
		if p.isUnreadable() {
			t.unreadable = append(t.unreadable, p)
		}
	}
	for _, f := range t.Bundle.Found {
		if e := t.View.Stacks.Ref(f.Name); !t.Unchanged[f.Name] || e != nil && e.Value.Outcome.Kind != state.Deployed {
			add(f.Name, false)
		}
	}
	for _, name := range t.in.Removed {
		add(name, true)
	}
}

// servedSpec returns the spec with which a service last served, or nil.
func (t *tying) servedSpec(p *pendingStack, service string) (hash string, spec *manifest.Service) {
	e := t.View.Services.Ref(state.ServiceKey(p.name, service))
	if e == nil || e.Value.Removing {
		return "", nil
	}
	if hash = p.stable.Services[service]; hash == "" {
		hash = e.Value.Stable
	}
	return hash, t.View.FindSpec(hash)
}

func (t *tying) findLosses() (losses []loss) {
	for _, p := range t.pending {
		if p.isUnreadable() || p.stored.Applied == nil || p.isRemoved && t.needsSubnetOf(p.name) {
			continue
		}
		for key := range t.View.Services.Below(p.name + "/") {
			name := key[len(p.name)+1:]
			hash, old := t.servedSpec(p, name)
			if old == nil {
				continue
			}
			l := loss{stack: p, holdings: Holdings(old)}
			if p.next != nil {
				l.next = p.next.Service(name)
			}
			if l.next != nil {
				l.holdings = without(l.holdings, Holdings(l.next))
			}
			isRetained := l.next == nil && !p.isRemoved && p.next.PruneOff
			isLoss := len(l.holdings) > 0 || l.next == nil && !old.Job()
			if isLoss && !isRetained {
				l.old = data.User{Stack: p.name, Declarations: &t.View.ReleaseOf(p.stored, name, hash).Stack, Spec: old}
				losses = append(losses, l)
			}
		}
	}
	return losses
}

func without(all, others []Holding) []Holding {
	if slices.Equal(all, others) {
		return nil
	}
	isOther := make(map[Holding]bool, len(others))
	for _, h := range others {
		isOther[h] = true
	}
	return slices.DeleteFunc(all, func(h Holding) bool { return isOther[h] })
}

// needsSubnetOf reports whether a network of the revision cannot exist beside one of a removed stack. That stack must
// then go first.
func (r *Revision) needsSubnetOf(removed string) bool {
	applied := r.applied(removed)
	if applied == nil {
		return false
	}
	return slices.ContainsFunc(applied.Stack.Networks, func(old manifest.Network) bool {
		subnet, err := netip.ParsePrefix(old.Subnet)
		overlaps := func(n manifest.Network) bool {
			other, otherErr := netip.ParsePrefix(n.Subnet)
			return otherErr == nil && n.Name != old.Name && other.Overlaps(subnet)
		}
		hasOverlap := func(s manifest.Stack) bool { return slices.ContainsFunc(s.Networks, overlaps) }
		return err == nil && slices.ContainsFunc(r.Bundle.Stacks, hasOverlap)
	})
}

func (t *tying) indexHoldings() {
	t.holders = map[Holding][]holder{}
	t.served = map[*pendingStack]map[Holding]bool{}
	t.neighbors = map[string][]string{}
	t.lostNames = map[Holding]bool{}
	t.isKeptOn = map[string]bool{}
	for _, p := range t.pending {
		t.served[p] = map[Holding]bool{}
		isOn := map[string]bool{}
		addNetworks := func(spec *manifest.Service) {
			for _, at := range spec.Networks {
				isOn[at.Network] = true
			}
		}
		for _, name := range p.stable.Names() {
			spec := t.View.ServiceSpec(p.stable.Services[name])
			addNetworks(spec)
			for _, h := range Holdings(spec) {
				t.served[p][h] = true
			}
		}
		for _, to := range p.services() {
			addNetworks(to.spec)
			if p.stable.Services[to.spec.Name] == "" && !to.spec.Job() {
				t.newServices = append(t.newServices, to)
			}
			for _, h := range Holdings(to.spec) {
				t.holders[h] = append(t.holders[h], to)
			}
		}
		if t.in.IsChanged(p.name) && !p.isRemoved {
			for _, network := range state.Keys(isOn) {
				t.neighbors[network] = append(t.neighbors[network], p.name)
			}
		}
	}
}

func (p *pendingStack) services() (all []holder) {
	for i := 0; p.next != nil && i < len(p.next.Services); i++ {
		all = append(all, holder{p, &p.next.Services[i]})
	}
	return all
}

// tieSuccessors ties a loss to the services that take over from it. It returns the stacks for which the old service
// has to stop.
func (t *tying) tieSuccessors(l loss) (stoppers []string) {
	giver := l.stack.name
	t.of(giver)
	hasSuccessor := false
	tie := func(to holder) {
		hasSuccessor = true
		if to.stack != l.stack {
			t.await(giver, to.stack.name)
			t.follow(to.stack.name, giver)
			t.of(to.stack.name).Takes = append(t.of(to.stack.name).Takes, giver)
		}
	}
	for _, h := range l.holdings {
		if h.Network == "" && len(t.holders[h]) == 0 {
			t.tieUnreadable(l, h)
		}
		for _, to := range t.holders[h] {
			if t.served[to.stack][h] {
				continue
			}
			tie(to)
			if l.next == nil || h.Network != "" || to.stack == l.stack {
				continue
			}
			t.of(giver).Keeps = append(t.of(giver).Keeps, h.Value)
			if manifest.EffectOf(l.old.Spec, l.next) == manifest.Replace { // its new tasks may not serve the old clients
				t.follow(giver, to.stack.name)
			}
		}
	}
	if l.next != nil {
		return nil
	}
	for _, to := range t.newServices {
		pair := link{l.old, to.user()}
		needsStop := pair.needsStop()
		if needsStop {
			stoppers = append(stoppers, to.stack.name)
		}
		if needsStop || pair.passesName() && pair.keepsRepository() {
			tie(to)
		}
	}
	if !hasSuccessor {
		t.tieCopy(l)
	}
	return stoppers
}

// tieUnreadable keeps a port or route while a stack that the revision has broken may be its successor.
func (t *tying) tieUnreadable(l loss, h Holding) {
	for _, p := range t.unreadable {
		if !t.in.IsChanged(p.name) {
			continue
		}
		t.await(l.stack.name, p.name)
		if l.next != nil {
			t.of(l.stack.name).Keeps = append(t.of(l.stack.name).Keeps, h.Value)
		}
	}
}

// tieCopy finds the successor of a service that moves in two commits: the first has copied it to another stack.
func (t *tying) tieCopy(l loss) {
	for i := range t.Bundle.Stacks {
		stack := &t.Bundle.Stacks[i]
		if spec := stack.Service(l.old.Spec.Name); spec != nil && linkSpecs(l.old.Spec, spec).isCopy() {
			t.of(stack.Name).Takes = append(t.of(stack.Name).Takes, l.stack.name)
			return
		}
	}
}

// isCalled reports whether other stacks may use a name of a service. They call a workload with frontends only by those.
func isCalled(spec *manifest.Service, h Holding) bool {
	return h.Network != "" && (h.Kind == KindFrontend || len(spec.Frontends) == 0)
}

// staysInStack reports whether a frontend leads to another workload of the same stack, so that its callers lose nothing.
func (t *tying) staysInStack(l loss, h Holding) bool {
	return h.Kind == KindFrontend && slices.ContainsFunc(t.holders[h], func(to holder) bool { return to.stack == l.stack })
}

// tieNeighbors ties the names of a loss to the changed stacks on their networks, whose old versions may call them.
func (t *tying) tieNeighbors(l loss, stoppers []string) {
	giver := l.stack.name
	isAwaited := map[string]bool{} // by network
	for _, h := range l.holdings {
		if !isCalled(l.old.Spec, h) || t.staysInStack(l, h) {
			continue
		}
		leavesNetwork := l.next != nil && !isAttached(l.next, h.Network)
		t.lostNames[h] = true
		t.isKeptOn[h.Network] = t.isKeptOn[h.Network] || !leavesNetwork
		if l.next != nil && !leavesNetwork {
			t.of(giver).Keeps = append(t.of(giver).Keeps, h.Value)
		}
		var enders []string // their deployments end the name, so only their rollback restores it
		switch {
		case len(t.holders[h]) > 0:
		case leavesNetwork:
			enders = []string{giver}
		default:
			enders = stoppers
		}
		callers := t.unreadableCallers(h)
		if !isAwaited[h.Network] || len(enders) > 0 {
			callers = append(callers, t.neighbors[h.Network]...)
		}
		for _, caller := range callers {
			t.await(giver, caller)
			for _, stack := range enders {
				t.follow(stack, caller)
			}
		}
		isAwaited[h.Network] = true
	}
}

// unreadableCallers returns the stacks that mention a name without a successor, and do not render. Nothing shows whether
// the revision changes them.
func (t *tying) unreadableCallers(name Holding) (stacks []string) {
	for _, p := range t.unreadable {
		isCaller := func(service string) bool {
			spec := t.View.ServiceSpec(p.stable.Services[service])
			return isAttached(spec, name.Network) && Mention(spec, name, t.in.Files) != ""
		}
		if len(t.holders[name]) == 0 && slices.ContainsFunc(p.stable.Names(), isCaller) {
			stacks = append(stacks, p.name)
		}
	}
	return stacks
}

// tieCallers ties each new or changed service to the new names that it mentions, on the networks that another name leaves.
func (t *tying) tieCallers() {
	type offer struct {
		name Holding
		holder
	}
	offers := map[string][]offer{} // by network
	for _, p := range t.pending {
		for _, to := range p.services() {
			for _, h := range Holdings(to.spec) {
				if !isCalled(to.spec, h) || t.served[p][h] || !t.isRenamed(to, h.Network) {
					continue
				}
				if t.lostNames[h] { // its callers notice nothing, unless they also name the stack
					h.Value += "." + p.name
				}
				offers[h.Network] = append(offers[h.Network], offer{h, to})
			}
		}
	}
	for _, p := range t.pending {
		for _, caller := range p.services() {
			_, old := t.servedSpec(p, caller.spec.Name)
			isUnchanged := old != nil && !changesSettings(old, caller.spec)
			if len(offers) == 0 || caller.spec.Job() || isUnchanged {
				continue
			}
			for _, at := range caller.spec.Networks {
				for _, o := range offers[at.Network] {
					isOldCall := o.spec == caller.spec || old != nil && Mention(old, o.name, nil) != ""
					if isOldCall || Mention(caller.spec, o.name, t.in.Files) == "" {
						continue
					}
					t.follow(p.name, o.stack.name)
					if t.isKeptOn[at.Network] && t.isNew(o.holder) {
						t.call(caller, o.holder)
					}
				}
			}
		}
	}
}

func (t *tying) isNew(h holder) bool { return h.stack.stable.Services[h.spec.Name] == "" }

// isRenamed reports whether a new name of a service may replace an old one: a name leaves its network, or the service
// comes from another network.
func (t *tying) isRenamed(to holder, network string) bool {
	if _, isLost := t.isKeptOn[network]; isLost {
		return true
	}
	_, old := t.servedSpec(to.stack, to.spec.Name)
	isLeft := func(at manifest.Attachment) bool { return !isAttached(to.spec, at.Network) }
	return old != nil && slices.ContainsFunc(old.Networks, isLeft)
}

// call makes the update of a caller wait for a new service, unless that one waits for the caller.
func (t *tying) call(caller, callee holder) {
	if t.waitsFor(callee, caller) {
		return
	}
	ties := t.of(caller.stack.name)
	if ties.Calls == nil {
		ties.Calls = map[string][]string{}
	}
	ties.Calls[caller.spec.Name] = append(ties.Calls[caller.spec.Name], callee.key())
}

// waitsFor reports whether one service waits for another, through any chain of dependencies and calls.
func (t *tying) waitsFor(first, other holder) bool {
	isSeen := map[string]bool{}
	for queue := []string{first.key()}; len(queue) > 0; queue = queue[1:] {
		name, service, _ := strings.Cut(queue[0], "/")
		stack := t.Rendered(name)
		if isSeen[queue[0]] || stack == nil || stack.Service(service) == nil {
			continue
		}
		isSeen[queue[0]] = true
		if slices.Contains(stack.DependsOn, other.stack.name) {
			return true
		}
		for _, d := range stack.Service(service).DependsOn {
			queue = append(queue, state.ServiceKey(name, d.Service))
		}
		if stack.Hooks != nil {
			queue = append(queue, state.ServiceKey(name, stack.Hooks.PreDeploy))
		}
		if ties := t.ties[name]; ties != nil {
			queue = append(queue, ties.Calls[service]...)
		}
	}
	return isSeen[other.key()]
}

// changesSettings reports whether the variables, command or mounted files of a service change.
func changesSettings(old, next *manifest.Service) bool {
	return !slices.EqualFunc(old.Containers, next.Containers, func(a, b manifest.Container) bool {
		hasSameContent := func(m, o manifest.Mount) bool { return m.Digest == o.Digest }
		hasSameCommand := reflect.DeepEqual(a.Command, b.Command) && reflect.DeepEqual(a.Entrypoint, b.Entrypoint)
		hasSameVariables := len(a.Env)+len(b.Env) == 0 || reflect.DeepEqual(a.Env, b.Env)
		return hasSameCommand && hasSameVariables && slices.EqualFunc(a.Mounts, b.Mounts, hasSameContent)
	})
}

package change

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the stacks of a revision that depend on each other, because something changes hands.

// TieInput is what [Revision.Ties] needs to know beyond the revision.
type TieInput struct {
	Removed   []string                // the stacks that the revision removes
	IsDenied  func(stack string) bool // whether policy denies it
	IsChanged func(stack string) bool // whether this revision changes what Git wants of a stack, or retries it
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
	data.User
	stack *pendingStack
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
	in      TieInput
	pending []*pendingStack
	broken  []string // those of them that no longer render with this revision
	ties    map[string]*state.Ties

	// These are built only if something is lost.
	holders     map[Holding][]holder
	served      map[*pendingStack]map[Holding]bool // what each stable release holds
	newServices []holder
	neighbors   map[string][]*pendingStack // the changed stacks, by network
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
	}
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
		out.IsReady = t.IsReady
		out.IsReleased = t.IsReleased
	}
	if len(out.Awaits)+len(out.Follows)+len(out.Takes)+len(out.Keeps) == 0 {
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
		p := &pendingStack{name: name, stored: &e.Value, stable: lookup.Release(t.View, e.Value.Stable), isRemoved: isRemoved}
		p.next = t.Rendered(name)
		t.pending = append(t.pending, p)
		if p.isUnreadable() && t.in.IsChanged(name) {
			t.broken = append(t.broken, name)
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
	hash = cmp.Or(p.stable.Services[service], e.Value.Stable)
	return hash, t.View.FindSpec(hash)
}

func (t *tying) findLosses() (losses []loss) {
	for _, p := range t.pending {
		if p.isUnreadable() || p.stored.Applied == nil || p.isRemoved && t.needsSubnetOf(p.name) {
			continue
		}
		for key, e := range t.View.Services.Below(p.name + "/") {
			name := key[len(p.name)+1:]
			hash, old := t.servedSpec(p, name)
			if old == nil && p.isRemoved { // it has not served yet, but callers may have its address
				t.tieCopy(p.name, t.View.ServiceSpec(e.Value.Target))
			}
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
				l.old = userOf(t.View, p.stored, hash)
				losses = append(losses, l)
			}
		}
	}
	return losses
}

//inplace:ok it filters holdings that were just listed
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
	return slices.ContainsFunc(lookup.Applied(r.View, removed).Stack.Networks, func(old manifest.Network) bool {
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
	t.neighbors = map[string][]*pendingStack{}
	for _, p := range t.pending {
		t.served[p] = map[Holding]bool{}
		isOn := map[string]bool{}
		addNetworks := func(spec *manifest.Service) {
			for _, at := range spec.Networks {
				isOn[at.Network] = true
			}
		}
		for _, spec := range lookup.Specs(t.View, p.stable) {
			addNetworks(spec)
			for _, h := range Holdings(spec) {
				t.served[p][h] = true
			}
		}
		for _, user := range data.UsersOf(p.next) {
			to := holder{user, p}
			addNetworks(to.Spec)
			if p.stable.Services[to.Spec.Name] == "" && !to.Spec.Job() {
				t.newServices = append(t.newServices, to)
			}
			for _, h := range Holdings(to.Spec) {
				t.holders[h] = append(t.holders[h], to)
			}
		}
		if t.in.IsChanged(p.name) && !p.isRemoved {
			for _, network := range state.Keys(isOn) {
				t.neighbors[network] = append(t.neighbors[network], p)
			}
		}
	}
}

// holdersFor returns the services of the revision that have a lost holding where its clients can find them.
func (t *tying) holdersFor(l loss, h Holding) []holder {
	return slices.DeleteFunc(slices.Clone(t.holders[h]), func(to holder) bool {
		return to.stack != l.stack && !t.Sight().CanPass(h, l.old.Spec, to.Spec)
	})
}

// concerns reports whether a stack may call or take a lost holding, in its stable version or in its next one.
func (t *tying) concerns(p *pendingStack, l loss, h Holding) bool {
	var machines []string
	if p.stored.Stable != nil {
		machines = append(machines, p.stable.Stack.Machine())
	}
	if p.next != nil {
		machines = append(machines, p.next.Machine())
	}
	return h.Kind == KindRoute || len(machines) == 0 || slices.ContainsFunc(machines, func(machine string) bool {
		return manifest.CanSee(machine, l.old.Spec.Machine(), t.Sight()[h.Network])
	})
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
		holders := t.holdersFor(l, h)
		if h.Network == "" && len(holders) == 0 {
			t.tieUnreadable(l, h)
		}
		for _, to := range holders {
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
	isTaken := t.keepsSuccessor(l.old)
	candidates := slices.DeleteFunc(slices.Clone(t.newServices), func(to holder) bool {
		return isTaken && HasOtherSuccessor(t.View, giver, l.old.Spec, to.Stack) && !(link{l.old, to.User}).passesResource(t.View)
	})
	mayBeRenamed := func(to holder) bool { // a stack that the revision leaves alone had its service before
		pair := link{l.old, to.User}
		return !t.Unchanged[to.stack.name] && pair.passesName() && pair.keepsRepository()
	}
	for _, to := range candidates {
		pair := link{l.old, to.User}
		needsStop := pair.needsStop(t.View)
		if needsStop {
			stoppers = append(stoppers, to.stack.name)
		}
		if needsStop || mayBeRenamed(to) && pair.mayShareMachine() {
			tie(to)
		}
	}
	for i := 0; !hasSuccessor && i < len(candidates); i++ { // it moves to another machine, and serves until then
		if mayBeRenamed(candidates[i]) {
			tie(candidates[i])
		}
	}
	if !hasSuccessor {
		t.tieCopy(giver, l.old.Spec)
	}
	return stoppers
}

// tieUnreadable keeps a port or route while a stack that the revision has broken may be its successor.
func (t *tying) tieUnreadable(l loss, h Holding) {
	for _, p := range t.pending {
		if !slices.Contains(t.broken, p.name) || !t.concerns(p, l, h) {
			continue
		}
		t.await(l.stack.name, p.name)
		if l.next != nil {
			t.of(l.stack.name).Keeps = append(t.of(l.stack.name).Keeps, h.Value)
		}
	}
}

// tieCopy finds the successor of a service that moves in two commits: the first has copied it to another stack.
func (t *tying) tieCopy(giver string, old *manifest.Service) {
	for i := range t.Bundle.Stacks {
		stack := &t.Bundle.Stacks[i]
		if spec := stack.Service(old.Name); spec != nil && linkSpecs(old, spec).isCopy(t.Sight()) {
			t.of(stack.Name).Takes = append(t.of(stack.Name).Takes, giver)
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

// tieNeighbors keeps the names of a loss until the changed stacks on their networks are updated, because their old
// versions may call them. If one side declares an approval or a window, the other side waits for that too.
func (t *tying) tieNeighbors(l loss, stoppers []string) {
	giver := l.stack.name
	for _, h := range l.holdings {
		if !isCalled(l.old.Spec, h) || t.staysInStack(l, h) {
			continue
		}
		if l.next != nil && isAttached(l.next, h.Network) {
			t.of(giver).Keeps = append(t.of(giver).Keeps, h.Value)
		}
		isEnding := len(t.holdersFor(l, h)) == 0
		isRenamed := isEnding && slices.ContainsFunc(t.newServices, func(to holder) bool { return to.stack == l.stack })
		for _, neighbor := range t.neighbors[h.Network] {
			if !t.concerns(neighbor, l, h) {
				continue
			}
			t.await(giver, neighbor.name)
			if isRenamed && l.stack.isGated() {
				t.follow(neighbor.name, giver)
			}
			isRefused := t.in.IsChanged(neighbor.name) && (neighbor.isUnreadable() || t.in.IsDenied(neighbor.name))
			for i := 0; isEnding && (neighbor.isGated() || isRefused) && i < len(stoppers); i++ {
				t.follow(stoppers[i], neighbor.name)
			}
		}
	}
}

func (p *pendingStack) isGated() bool { return p.next != nil && p.next.Gated() }

// isUnreadable reports whether the revision has the files of a stack, but cannot render them.
func (p *pendingStack) isUnreadable() bool { return p.next == nil && !p.isRemoved }

package change

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds what clients lose when services change.

// Update is a deployed service with its next spec, which is nil if it is removed. For a new service, Old is nil.
type Update struct {
	Stack, Service string
	Old, Next      *manifest.Service
}

const (
	maxMentions = 3  // callers that one loss names
	maxDenials  = 50 // of one service
)

// lossFinder knows the cluster after all updates.
type lossFinder struct {
	*Revision
	files   MountedFiles
	holders map[Holding][]data.User // all, by what they hold
	all     []data.User             // the services of all sources
	callers map[string][]data.User  // all, by each word of their settings; built on first use
}

// Losses is the filter of the plan's first lines. By the key of an updated service, it describes the names that leave a
// network where they are called, the ports and routes that close, the callers that a network policy cuts off, and
// what follows from listing stacks for nodes.
func (r *Revision) Losses(updates map[string]Update, files MountedFiles) map[string][]string {
	f := r.newLossFinder(updates, files)
	losses := map[string][]string{}
	if r.mayDeny(updates) {
		losses = f.findDenials(updates)
	}
	ambiguities := f.describeAmbiguities(updates)
	for _, key := range state.Keys(updates) {
		losses[key] = slices.Concat(losses[key], f.describeListing(updates[key]), ambiguities[key])
		dropped := updates[key].droppedHoldings()
		if len(dropped) == 0 {
			continue
		}
		losses[key] = slices.Concat(losses[key], f.describeEntrances(updates[key], dropped), f.describeNames(updates[key], dropped))
	}
	return losses
}

func (u Update) droppedHoldings() (dropped []Holding) {
	if u.Old == nil {
		return nil
	}
	isSkipped := map[Holding]bool{}
	if u.Next != nil {
		for _, h := range Holdings(u.Next) {
			isSkipped[h] = true
		}
	}
	for _, h := range Holdings(u.Old) {
		isNameOfPod := h.Kind == KindName && u.Old.IsPod() // its clients use Services
		if !isSkipped[h] && !isNameOfPod {
			dropped = append(dropped, h)
		}
		isSkipped[h] = true
	}
	return dropped
}

func (r *Revision) newLossFinder(updates map[string]Update, files MountedFiles) *lossFinder {
	f := &lossFinder{Revision: r, files: files}
	for _, user := range r.DeployedServices() {
		if _, isUpdated := updates[state.ServiceKey(user.Stack, user.Spec.Name)]; !isUpdated {
			user.Spec = r.unchangedSpec(user)
			f.all = append(f.all, user)
		}
	}
	for _, key := range state.Keys(updates) {
		if u := updates[key]; u.Next != nil {
			f.all = append(f.all, data.User{Stack: u.Stack, Spec: u.Next})
		}
	}
	f.all = append(f.all, r.returningServices(updates)...)
	f.holders = data.GroupBy(f.all, Holdings)
	return f
}

// unchangedSpec returns the spec of a service that the plan does not update. That is not the applied one if the revision
// reverts an update which has not begun.
func (r *Revision) unchangedSpec(deployed data.User) *manifest.Service {
	target := lookup.Service(r.View, deployed.Key()).Target
	stack := r.Rendered(deployed.Stack)
	if stack == nil || target == lookup.Applied(r.View, deployed.Stack).Services[deployed.Spec.Name] {
		return deployed.Spec
	}
	if next := stack.Service(deployed.Spec.Name); next != nil && manifest.Hash(*next) == target {
		return next
	}
	return deployed.Spec
}

// returningServices lists those that have left Git, are still kept, and come back without an update.
func (r *Revision) returningServices(updates map[string]Update) (all []data.User) {
	for i := range r.Bundle.Stacks {
		stack := &r.Bundle.Stacks[i]
		applied := lookup.Applied(r.View, stack.Name)
		for k := range stack.Services {
			spec := &stack.Services[k]
			key := state.ServiceKey(stack.Name, spec.Name)
			_, isUpdated := updates[key]
			if isKept := r.View.Services.Has(key) && applied.Services[spec.Name] == ""; isKept && !isUpdated {
				all = append(all, data.User{Stack: stack.Name, Spec: spec})
			}
		}
	}
	return all
}

// describeEntrances describes the ports and routes that close.
func (f *lossFinder) describeEntrances(u Update, dropped []Holding) []string {
	var closed []string
	for _, h := range dropped {
		switch {
		case f.isHeldFor(u.Old, h):
		case h.Kind == KindRoute:
			hostAndPath, _, _ := strings.Cut(h.Value, " ")
			closed = append(closed, "route "+hostAndPath)
		case h.Kind == KindPort:
			protocol, address, _ := strings.Cut(h.Value, "/")
			onAllAddresses := Holding{Kind: KindPort, Value: protocol + "/" + address[strings.LastIndexByte(address, ':')+1:]}
			if !f.isHeldFor(u.Old, onAllAddresses) {
				closed = append(closed, "port "+address+"/"+protocol)
			}
		}
	}
	if len(closed) == 0 {
		return nil
	}
	return []string{state.ServiceKey(u.Stack, u.Service) + " closes " + state.ListSome(closed)}
}

// describeNames describes each name that nobody takes over, if a service calls it.
func (f *lossFinder) describeNames(u Update, dropped []Holding) (texts []string) {
	for _, h := range dropped {
		if h.Network == "" || f.isHeldFor(u.Old, h) {
			continue
		}
		text := fmt.Sprintf("the name %s of %s leaves network %s", h.Value, state.ServiceKey(u.Stack, u.Service), h.Network)
		if mentions := f.findMentions(u, h); len(mentions) > 0 {
			texts = append(texts, text+joinMentions(", but ", mentions))
		}
	}
	return texts
}

// findMentions says where the other services on a name's network mention it.
func (f *lossFinder) findMentions(u Update, name Holding) (mentions []string) {
	isUpdated := func(user data.User) bool { return user.Stack == u.Stack && user.Spec.Name == u.Service }
	var foreign []string
	for _, caller := range f.possibleCallers(name) {
		isSelf := isUpdated(caller) || slices.ContainsFunc(f.Predecessors(caller), isUpdated)
		if isSelf || !f.Sight().CanSeeOn(caller.Spec, u.Old, name.Network) || f.findsElsewhere(caller.Spec, name) {
			continue
		}
		switch where := Call(caller.Spec, name, u.Stack, f.files); {
		case where == "":
		case f.isOfOtherSource(caller): // the plan must reveal none of its settings
			foreign = []string{"a service of another source mentions it"}
		default:
			mentions = append(mentions, fmt.Sprintf("%s mentions it in its %s", caller.Key(), where))
		}
	}
	return slices.Concat(foreign, mentions)
}

// findLostCalls says where a caller mentions a name of a service that it no longer sees, if no other one has that name.
func (f *lossFinder) findLostCalls(caller, callee data.User, network string) (mentions []string) {
	for _, name := range calledNames(callee.Spec) {
		if name.Network != network || f.findsElsewhere(caller.Spec, name) {
			continue
		}
		if where := Call(caller.Spec, name, callee.Stack, f.files); where != "" {
			mentions = append(mentions, fmt.Sprintf("%s mentions %s in its %s", caller.Key(), name.Value, where))
		}
	}
	return mentions
}

// joinMentions returns the first few mentions after a prefix, or "" if there are none.
func joinMentions(prefix string, mentions []string) string {
	if len(mentions) == 0 {
		return ""
	}
	if len(mentions) > maxMentions {
		mentions = append(mentions[:maxMentions:maxMentions], "so do others")
	}
	return prefix + strings.Join(mentions, ", and ")
}

// isHeldFor reports whether a service has a holding after the updates, within sight of another service.
func (f *lossFinder) isHeldFor(spec *manifest.Service, h Holding) bool {
	return slices.ContainsFunc(f.holders[h], func(holder data.User) bool { return f.Sight().CanPass(h, spec, holder.Spec) })
}

func (f *lossFinder) isOfOtherSource(caller data.User) bool {
	e := f.View.Stacks.Ref(caller.Stack)
	return e != nil && e.Value.Source != f.Source
}

// possibleCallers returns the services on the network of a name whose settings have its first label as a word.
func (f *lossFinder) possibleCallers(name Holding) []data.User {
	if f.callers == nil {
		f.callers = data.GroupBy(f.all, f.wordsOf) // once, so that the cost does not grow with the number of lost names
	}
	firstLabel, _, _ := strings.Cut(name.Value, ".")
	isElsewhere := func(u data.User) bool { return !isAttached(u.Spec, name.Network) }
	return slices.DeleteFunc(slices.Clone(f.callers[firstLabel]), isElsewhere)
}

// findsElsewhere reports whether a caller still resolves a name on another of its networks.
func (f *lossFinder) findsElsewhere(caller *manifest.Service, name Holding) bool {
	return slices.ContainsFunc(caller.Networks, func(at manifest.Attachment) bool {
		return f.isHeldFor(caller, Holding{name.Kind, at.Network, name.Value})
	})
}

// wordsOf returns the distinct words in the settings of a service.
func (f *lossFinder) wordsOf(spec *manifest.Service) (words []string) {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' && r != '-' }
	for _, s := range settingsOf(spec, f.files) {
		words = append(words, strings.FieldsFunc(s.text, isSeparator)...)
	}
	slices.Sort(words)
	return slices.Compact(words)
}

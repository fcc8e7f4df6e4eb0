package admission

import (
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// hardenedStack is a stack with all defaults applied. It is immutable, and shared by the revisions
// in which the stack's rendering is the same.
type hardenedStack struct {
	header  manifest.Stack // as rendered, without services
	spec    manifest.Stack
	hash    string
	applied []policy.Applied
	ports   []manifest.Ports  // of each service, before policy narrowed them
	allows  []*manifest.Allow // of each service, as rendered; these also depend on other stacks
}

func harden(rendered manifest.Stack, defaults policy.Defaults) *hardenedStack {
	h := &hardenedStack{header: rendered}
	h.header.Services = nil
	for i := range rendered.Services {
		h.allows = append(h.allows, rendered.Services[i].Allow)
	}
	h.spec, h.applied = policy.Harden(rendered, defaults)
	for i := range h.spec.Services {
		manifest.Resolve(&h.spec.Services[i])
		h.ports = append(h.ports, h.spec.Services[i].Ports)
	}
	h.hash = reviewHash(&h.spec)
	return h
}

// reviewHash identifies what policy sees of a stack.
func reviewHash(spec *manifest.Stack) string { return manifest.Hash([]any{spec, spec.Metadata}) }

// isFrom reports whether a stack is the cached rendering that h was made from. See [Sources].
func (h *hardenedStack) isFrom(rendered *manifest.Stack) bool {
	sharesOrigins := reflect.ValueOf(rendered.Origins).Pointer() == reflect.ValueOf(h.header.Origins).Pointer()
	if rendered.Origins == nil || !sharesOrigins {
		return false
	}
	header := *rendered
	header.Services = nil
	hasAllow := func(s manifest.Service, allow *manifest.Allow) bool { return reflect.DeepEqual(s.Allow, allow) }
	return reflect.DeepEqual(&header, &h.header) && slices.EqualFunc(rendered.Services, h.allows, hasAllow)
}

// stack returns a stack of the revision, or nil. The revision may be nil.
func (in *revision) stack(name string) *hardenedStack {
	if in == nil {
		return nil
	}
	return in.stacks[name]
}

func (in *revision) hasSameSpec(before *revision, name string) bool {
	h := before.stack(name)
	return h != nil && h.hash == in.stacks[name].hash
}

// canReuseVerdict reports whether the previous revision's verdict still holds for a stack.
func (in *revision) canReuseVerdict(before *revision, name string) bool {
	if !in.hasSameSpec(before, name) || before.policy != in.policy || before.users[name] != in.users[name] {
		return false
	}
	r, known := before.reviews[name]
	if !known || r.Deny || !r.Until.IsZero() {
		return false
	}
	// Findings have file positions, which the hash ignores, and may be about a failed lookup.
	return len(r.Findings) == 0 || (before.stacks[name] == in.stacks[name] && !before.unresolved)
}

// acceptance records an input for which accept.Revision had nothing left to change.
type acceptance struct {
	revision *revision
	input    accept.Intake
	stacks   state.StackTable
}

// newAcceptance returns nil if the revision was held back as a whole.
func newAcceptance(v *state.View, in *revision, input accept.Intake) *acceptance {
	e, _ := v.Sources.Get(input.Source)
	if e.Value.Accepted != input.Bundle.Revision || len(e.Value.Waiting) > 0 || e.Value.Trouble != nil {
		return nil
	}
	input.MountedFiles = nil // it holds the texts that were read
	input.ChangedFiles = nil
	return &acceptance{revision: in, input: input, stacks: v.Stacks}
}

// unchangedStacks returns the stacks that accept.Revision can skip, because their input is the
// same as last time and is still applied. The acceptance may be nil.
func (a *acceptance) unchangedStacks(v *state.View, in *revision, input accept.Intake) map[string]bool {
	if a == nil || a.input.Format != input.Format {
		return nil
	}
	previous := make(map[string]*manifest.Stack, len(a.input.Bundle.Stacks))
	for i := range a.input.Bundle.Stacks {
		previous[a.input.Bundle.Stacks[i].Name] = &a.input.Bundle.Stacks[i]
	}
	problems, previousProblems := problemsByStack(input.Bundle), problemsByStack(a.input.Bundle)
	unchanged := make(map[string]bool, len(previous))
	for i := range input.Bundle.Stacks {
		st := &input.Bundle.Stacks[i]
		name := st.Name
		if a.revision.stacks[name] != in.stacks[name] ||
			!isStillApplied(a.stacks.Ref(name), v.Stacks.Ref(name), input.Source) {
			continue
		}
		sameSecrets := slices.EqualFunc(st.Secrets, previous[name].Secrets, func(a, b manifest.Secret) bool {
			return a.Ref == b.Ref
		})
		sameResults := slices.Equal(problems[name], previousProblems[name]) &&
			isSameReview(input.Reviews[name], a.input.Reviews[name])
		samePruning := st.PruneOff == previous[name].PruneOff // it also follows the setting of the source
		if sameSecrets && sameResults && samePruning {
			unchanged[name] = true
		}
	}
	for key, platforms := range input.Platforms {
		if !slices.Equal(platforms, a.input.Platforms[key]) {
			stack, _, _ := strings.Cut(key, "/")
			delete(unchanged, stack)
		}
	}
	return unchanged
}

func isStillApplied(before, now *state.Entry[state.Stack], source string) bool {
	if before == nil || now == nil || now.Value.Applied == nil {
		return false
	}
	st := &now.Value
	isActive := st.Source == source && !st.Removing && st.Wanted.Decision == state.DecisionAccepted
	return isActive && st.Wanted.Release == before.Value.Wanted.Release && st.Applied.Release == st.Wanted.Release
}

func isSameReview(a, b accept.Review) bool {
	sameVerdict := a.Deny == b.Deny && a.Policy == b.Policy && a.Until.Equal(b.Until)
	return sameVerdict && slices.Equal(a.Findings, b.Findings)
}

func problemsByStack(b *manifest.Bundle) map[string][]manifest.Problem {
	byStack := map[string][]manifest.Problem{}
	for _, p := range b.Problems {
		byStack[p.Stack] = append(byStack[p.Stack], p)
	}
	return byStack
}

package accept

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RollbackHolds returns the reasons for which a commit would wait that changed only one stack, to an earlier version.
// changedFiles is as in [Intake].
func RollbackHolds(
	v *state.View, earlier *manifest.Stack, changedFiles func(was, next manifest.Mount) ([]string, error),
) (reasons []state.Reason) {
	own, _ := v.Stacks.Get(earlier.Name)
	src, _ := v.Sources.Get(own.Value.Source)
	in := Intake{Source: own.Value.Source, Bundle: &manifest.Bundle{}, Unchanged: map[string]bool{}, ChangedFiles: changedFiles}
	for name, e := range v.Stacks.All() {
		if e.Value.Source != in.Source || e.Value.Applied == nil || e.Value.Removing {
			continue
		}
		spec := *earlier
		if name != earlier.Name {
			spec, _ = v.Rendered(e.Value.Applied.Release)
			in.Unchanged[name] = true
		}
		in.Bundle.Found = append(in.Bundle.Found, manifest.FoundStack{Name: name, Dir: e.Value.Dir, Node: e.Value.Node})
		in.Bundle.Stacks = append(in.Bundle.Stacks, spec)
	}
	a := newAcceptance(v, in, src.Value)
	a.changed = []*manifest.Stack{earlier}
	for _, h := range a.findHolds() {
		reasons = append(reasons, h.why)
	}
	return reasons
}

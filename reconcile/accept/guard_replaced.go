package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkReplacedFiles holds each stack in which the revision does so.
func (a *acceptance) checkReplacedFiles() []hold {
	const format = "the commit would replace what the program has written to %s: " +
		"to keep that, revert the change to the file, or remove the file from Git"
	return a.holdEach(catalog.DataReplaced, format, func(next *manifest.Stack, found *findings) {
		stack := lookup.Stack(a.v, next.Name)
		if stack.Applied == nil {
			return
		}
		for _, written := range volumes.WrittenTo(a.v, next.Name) {
			if len(written.Binary) == 0 {
				continue
			}
			applied, _ := a.v.Rendered(stack.Applied.Release)
			was, wasMounted := findWorkCopy(&applied, written.Source)
			now, isMounted := findWorkCopy(next, written.Source)
			if wasMounted && isMounted && now.Digest != "" && now.Digest != was.Digest && now.Dir == was.Dir {
				found.texts = append(found.texts, a.replacedFiles(written, was, now)...)
			}
		}
		slices.Sort(found.texts)
	})
}

// checkFormerPaths holds each stack in which the revision replaces a task that has written to the former path of its data.
func (a *acceptance) checkFormerPaths() []hold {
	const format = "the commit would delete what %s: stop its clients and save that with `gitopsctl cp` first"
	return a.holdEach(catalog.DataMoved, format, func(next *manifest.Stack, found *findings) {
		for _, t := range a.v.Tasks.Below(next.Name + "/") {
			path := state.FormerPathOf(a.v, &t.Value)
			spec := next.Service(t.Value.Service)
			if path != "" && spec != nil && manifest.EffectOf(a.v.ServiceSpec(t.Value.Spec), spec) == manifest.Replace {
				found.texts = append(found.texts, t.Value.Key()+" has written to "+path)
			}
		}
		found.texts = slices.Compact(found.texts)
	})
}

// replacedFiles names the written binary files that differ between two versions of a mount.
func (a *acceptance) replacedFiles(written volumes.WrittenFiles, was, now manifest.Mount) []string {
	if a.in.ChangedFiles == nil {
		return []string{written.Source}
	}
	changed, err := a.in.ChangedFiles(was, now)
	if err != nil {
		return []string{written.Source}
	}
	return slices.DeleteFunc(slices.Clone(changed), func(name string) bool {
		return !slices.Contains(written.Binary, volumes.WrittenFileID(name))
	})
}

func findWorkCopy(stack *manifest.Stack, source string) (manifest.Mount, bool) {
	for i := range stack.Services {
		for _, m := range data.WorkCopies(&stack.Services[i]) {
			if m.Source == source {
				return m, true
			}
		}
	}
	return manifest.Mount{}, false
}

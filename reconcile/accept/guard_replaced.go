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
	const format = "the commit would replace what the program has written to %s: to keep that, commit the edit that " +
		"`gitopsctl diff` shows, revert the change to the file, or remove the file from Git"
	return a.holdEach(catalog.DataReplaced, format, func(next *manifest.Stack, found *findings) {
		for _, c := range changedWorkCopies(a.v, next) {
			found.texts = append(found.texts, a.replacedFiles(c, c.written.Binary)...)
			switch look := a.in.Mounts[c.change]; {
			case look.NewerFile != "":
				found.texts = append(found.texts, look.NewerFile)
			case look.IsUnanswered:
				found.texts = append(found.texts, a.replacedFiles(c, c.written.Files)...)
			}
		}
		slices.Sort(found.texts)
		found.texts = slices.Compact(found.texts)
	})
}

// changedWorkCopy is a mounted path to which a program has written, and whose files a revision changes.
type changedWorkCopy struct {
	written  volumes.WrittenFiles
	was, now manifest.Mount
	change   data.MountChange
}

func changedWorkCopies(v *state.View, next *manifest.Stack) (all []changedWorkCopy) {
	stack := lookup.Stack(v, next.Name)
	for _, written := range volumes.WrittenTo(v, next.Name) {
		if stack.Applied == nil || len(written.Files) == 0 {
			continue
		}
		applied, _ := v.Rendered(stack.Applied.Release)
		was, wasMounted := findWorkCopy(&applied, written.Source)
		now, isMounted := findWorkCopy(next, written.Source)
		if wasMounted && isMounted && now.Digest != "" && now.Digest != was.Digest && now.Dir == was.Dir {
			change := data.MountChange{
				Stack: next.Name, Kind: now.VolumeKind(), Volume: next.Name + "/" + now.Source, Committed: now.Digest,
			}
			all = append(all, changedWorkCopy{written, was, now, change})
		}
	}
	return all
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

// replacedFiles names those of some written files, given by their IDs, that differ between the two versions.
func (a *acceptance) replacedFiles(c changedWorkCopy, ids []string) []string {
	switch {
	case len(ids) == 0:
		return nil
	case a.in.ChangedFiles == nil:
		return []string{c.written.Source}
	}
	changed, err := a.in.ChangedFiles(c.was, c.now)
	if err != nil {
		return []string{c.written.Source}
	}
	return slices.DeleteFunc(slices.Clone(changed), func(name string) bool {
		return !slices.Contains(ids, volumes.WrittenFileID(name))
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

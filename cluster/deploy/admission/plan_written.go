package admission

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/deploy/filediff"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (rv *Reviewer) askNodes(ctx context.Context, source string) {
	if rv.cfg.AskNodes != nil {
		rv.cfg.AskNodes(ctx, source)
	}
}

type mountFindings = map[data.MountChange]data.MountFinding

// withEarlierNames keeps the name of a newer file that an earlier look has found. A running service keeps writing, and
// an approval holds only for the reason that its user has seen.
func withEarlierNames(findings, earlier mountFindings) mountFindings {
	findings = maps.Clone(findings)
	for change, found := range findings {
		if found.NewerFile != "" && earlier[change].NewerFile != "" {
			findings[change] = earlier[change]
		}
	}
	return findings
}

// lookAtDisks must not run in the decision loop.
func (rv *Reviewer) lookAtDisks(ctx context.Context, in *revision) mountFindings {
	if rv.cfg.LookAtDisks == nil || in.loaded.Unsigned != nil {
		return nil
	}
	return rv.cfg.LookAtDisks(ctx, in.loaded.Bundle, in.reviews)
}

// addWrittenWarnings warns in each step that takes away files which its service wrote to a mount from the repository.
func addWrittenWarnings(v *state.View, steps []plan.Step, b *manifest.Bundle, open filediff.Opener) {
	for i := range steps {
		s := &steps[i]
		if s.Volume != "" || s.Action != plan.ActReplace && s.Action != plan.ActRemove {
			continue
		}
		var next *manifest.Service
		var siblings []manifest.Service
		if at := slices.IndexFunc(b.Stacks, func(st manifest.Stack) bool { return st.Name == s.Stack }); at >= 0 {
			next = b.Stacks[at].Service(s.Service)
			siblings = b.Stacks[at].Services
		}
		svc, _ := v.Services.Get(state.ServiceKey(s.Stack, s.Service))
		running, _ := v.Specs.Get(svc.Value.Target)
		for node, files := range volumes.WrittenTo(v, s.Stack) {
			was := findWorkCopy(&running.Value.Service, files.Source)
			if was == nil || was.ReadOnly || len(files.Files) == 0 {
				continue
			}
			mount := findWorkCopy(next, files.Source)
			for k := 0; mount == nil && k < len(siblings); k++ { // as after a rename
				mount = findWorkCopy(&siblings[k], files.Source)
			}
			loss := explainLoss(files, v.NodeName(node), *was, mount, open)
			for _, why := range []state.Reason{loss, explainOverlap(next, files.Source)} {
				if why.ID != "" && !slices.Contains(s.Warnings, why) {
					s.Warnings = append(s.Warnings, why)
				}
			}
		}
	}
}

// explainOverlap warns if a service asks for old and new tasks side by side on written files.
func explainOverlap(next *manifest.Service, source string) state.Reason {
	if findWorkCopy(next, source) == nil {
		return state.Reason{}
	}
	hasSteps := len(next.Canary) > 0 || next.BlueGreen != nil
	if !hasSteps && (!next.Update.StartFirst || next.ShareData || data.HasOneReplica(next)) {
		return state.Reason{}
	}
	return state.Reason{ID: "start-first-data", Message: source + " has written files, so old and new tasks that overlap " +
		"both write to it, and both see the new commit's files"}.
		Advise("use order: stop-first without a rollout, or add :ro")
}

// findWorkCopy returns a service's mount of the writable copy of a path, preferably one that writes, or nil.
func findWorkCopy(s *manifest.Service, source string) (found *manifest.Mount) {
	for i := 0; s != nil && i < len(s.Containers); i++ {
		for k, m := range s.Containers[i].Mounts {
			if m.Checkout && m.Source == source && (found == nil || found.ReadOnly) {
				found = &s.Containers[i].Mounts[k]
			}
		}
	}
	return found
}

func explainLoss(files volumes.WrittenFiles, node string, was manifest.Mount, next *manifest.Mount, open filediff.Opener) state.Reason {
	if next == nil || next.Dir != was.Dir {
		return state.Reason{ID: catalog.FilesLeftBehind, Message: fmt.Sprintf(
			"the files that were written to %s on %s will no longer be mounted; they stay on that node", files.Source, node)}
	}
	if next.Digest == "" { // everything that was written stays
		return state.Reason{}
	}
	changed, err := open.ChangedFiles(was, *next)
	verb := "replaces"
	if err != nil {
		verb = "may replace"
	} else {
		changed = slices.DeleteFunc(changed, func(name string) bool {
			return !slices.Contains(files.Files, volumes.WrittenFileID(name))
		})
	}
	if len(changed) == 0 {
		return state.Reason{}
	}
	return state.Reason{ID: catalog.FilesReplaced, Message: fmt.Sprintf(
		"the commit %s what was written to %s on %s; the written version is kept on that node", verb, state.ListSome(changed), node)}
}

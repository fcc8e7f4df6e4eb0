package writtenfiles

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	sweepInterval = periodic.Tick
	// sweepPause is the pause after a sweep as a multiple of its duration, which limits the cost of large directories.
	sweepPause    = 1000
	maxSweepPause = 2 * time.Minute
)

// recorder keeps this node's [volumes.Written] records current.
type recorder struct{ feature.Host }

func (r recorder) run(ctx context.Context, _ control.State) error {
	work := periodic.Work{Name: "written-files", Delay: sweepInterval}
	return work.Run(ctx, func(ctx context.Context, _ *state.View) (time.Duration, error) {
		took, err := r.record(ctx)
		if err != nil && !errors.Is(err, runtime.ErrUnavailable) && ctx.Err() == nil {
			r.Logger.Warn("failed to check written repository files; retrying", "err", err)
		}
		return min(max(sweepInterval, sweepPause*took), maxSweepPause).Truncate(sweepInterval), nil
	})
}

// record sweeps the node's work copies and proposes the result. It returns the duration of the sweep.
func (r recorder) record(ctx context.Context) (took time.Duration, err error) {
	began, index := time.Now(), r.View().Index
	all, err := r.Worker.SweepWorkCopies(ctx)
	if !control.TablesChanged(r.View(), index, "volumes") { // otherwise it may have waited for the log
		took = time.Since(began)
	}
	proposeErr := control.ProposeAll(ctx, r, "node/"+r.ID, r.changes(all, err == nil))
	return took, errors.Join(err, proposeErr)
}

// changes returns what makes the records equal to all. If that list is incomplete, no record is deleted.
func (r recorder) changes(all []volumes.WrittenFiles, isComplete bool) (items []state.Item) {
	v, records, found := r.View(), volumes.Written.OnNode(r.ID), map[string]bool{}
	for _, files := range all {
		name := volumes.WrittenName(files.Stack, files.Source)
		found[name] = true
		if !records.Has(v, name, files) {
			items = append(items, state.Item{records.Set(name, files)})
		}
	}
	for name, e := range records.All(v) {
		if isComplete && !found[name] {
			items = append(items, state.Item{records.Delete(name, e.Version)})
		}
	}
	return items
}

func writtenNotices(v *state.View) (out []api.Notice) {
	for node, files := range volumes.WrittenTo(v, "") {
		if v.Stacks.Ref(files.Stack) == nil {
			continue
		}
		add := func(id string, severity api.Severity, service, action, format string, args ...any) {
			out = append(out, api.Notice{
				Stack: files.Stack, Service: service, Severity: severity, Action: action,
				Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)},
			})
		}
		name := v.NodeName(node)
		if files.Replaced != "" {
			add(catalog.FilesReplaced, api.SeverityInfo, "", "take what you need from "+files.Replaced+" on "+name+", then delete it",
				"a newer version replaced files that were written to %s on %s", files.Source, name)
		}
		volume := volumeOf(v, node, files)
		if len(files.Files) == 0 || volume == "" {
			continue
		}
		if files.UnseenBy != "" {
			add(catalog.FilesUnshared, api.SeverityWarning, files.UnseenBy,
				"mount ./"+files.Source+" in "+files.UnseenBy+" too, or a tmpfs to hide it",
				"files written to %s do not reach %s, which has its own copy of the directory above", files.Source, files.UnseenBy)
		}
		if files.Unshared != "" {
			add(catalog.FilesUnshared, api.SeverityWarning, "", "mount "+files.Unshared+" from a volume in both services",
				"files written through the mount of %s do not reach the separate mount of %s", files.Source, files.Unshared)
		}
		here, away := usersOf(v, node, files)
		// A binary file is most likely a database, which is meant to change.
		texts := slices.DeleteFunc(slices.Clone(files.Edited), func(n string) bool { return slices.Contains(files.EditedBinary, n) })
		if len(texts) > 0 && len(here) > 0 {
			action := "see `gitopsctl diff " + files.Stack + "`"
			if len(files.EditedBinary) == 0 {
				action += "; to discard the edits, run `gitopsctl volume reset " + manifest.ShellWord(volume) + "`"
			}
			add(catalog.FilesEdited, api.SeverityInfo, here[0], action, "committed files of %s were edited on %s, including %s",
				files.Source, name, strings.Join(texts, ", "))
		}
		switch {
		case len(here)+len(away) == 0 && !mountsSource(v, files):
			add(catalog.FilesLeftBehind, api.SeverityInfo, "", "take what you need from "+files.Path+" on "+name+
				", then run `gitopsctl volume rm "+manifest.ShellWord(volume)+"`",
				"the files that were written to %s on %s are no longer mounted", files.Source, name)
		case len(away) > 0:
			service := away[0]
			severity := api.SeverityWarning
			if slices.Contains(here, service) { // replicas are expected to differ
				severity = api.SeverityInfo
			}
			add(catalog.FilesLeftBehind, severity, service, "run the service on "+name+", or copy the files from "+files.Path+" to a volume",
				"%s runs on another node without the files that were written to %s on %s", service, files.Source, name)
		}
	}
	return out
}

// volumeOf returns how commands refer to the volume of written files, or "" if it has been moved or forgotten.
func volumeOf(v *state.View, node string, files volumes.WrittenFiles) (ref string) {
	name, namesakes := files.Stack+"/"+files.Source, 0
	for key, e := range v.Volumes.All() {
		if e.Value.Name != name {
			continue
		}
		namesakes++
		if e.Value.Node == node && e.Value.Kind.IsWorkCopy() {
			ref = key
		}
	}
	if ref != "" && namesakes == 1 {
		return name
	}
	return ref
}

// usersOf returns the services whose running tasks mount a path on a node, and on other nodes.
func usersOf(v *state.View, node string, files volumes.WrittenFiles) (here, away []string) {
	for id, e := range v.Tasks.Below(files.Stack + "/") {
		t := &e.Value
		if r, _ := v.Reports.Get(id); t.Desired != state.DesiredRun || !r.Value.Running() || !hasWorkCopy(v, t.Spec, files.Source) {
			continue
		}
		if t.Node == node {
			here = append(here, t.Service)
		} else {
			away = append(away, t.Service)
		}
	}
	return here, away
}

func mountsSource(v *state.View, files volumes.WrittenFiles) bool {
	for _, e := range v.Services.Below(files.Stack + "/") {
		if hasWorkCopy(v, e.Value.Target, files.Source) {
			return true
		}
	}
	return false
}

func hasWorkCopy(v *state.View, hash, source string) bool {
	spec, _ := v.Specs.Get(hash)
	return slices.ContainsFunc(spec.Value.Service.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Checkout && m.Source == source })
	})
}

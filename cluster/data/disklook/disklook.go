// Package disklook asks the nodes what is on their disks: whether a revision that changes mounts would leave files
// behind, and which of them have the files of a service.
package disklook

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	askTimeout = 10 * time.Second
	// maxChanges limits the changes that one node compares. Further ones wait for approval.
	maxChanges = 1000
	// maxPath limits the paths in a finding, which may come from a restricted worker.
	maxPath = 500
)

// Ask returns the value of [accept.Intake.Mounts]. It looks only at paths that are mounted now, and at those
// that policy has allowed. A node that does not answer may have files.
func Ask(
	ctx context.Context, host feature.Host, b *manifest.Bundle, reviews map[string]accept.Review,
) map[data.MountChange]data.MountFinding {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	v := host.View()
	stacks := stacksWithNewMounts(v, b, reviews)
	if len(stacks) == 0 || v.Volumes.Len() == 0 {
		return nil
	}
	changes := accept.MountChanges(v, b, stacks)
	findings := map[data.MountChange]data.MountFinding{}
	own := byNode(v, changes)
	ask := func(node string) ([]data.MountFinding, error) {
		return askNode(ctx, host, node, api.MountChanges{Source: b.Source, Changes: own[node][:min(len(own[node]), maxChanges)]})
	}
	for _, a := range peer.Each(v, state.Keys(own), ask) {
		if a.Err != nil {
			host.Logger.Warn("failed to inspect changed mounts", "node", v.NodeName(a.ID), "err", a.Err)
		}
		for i, change := range own[a.ID] {
			found := data.MountFinding{IsUnanswered: true}
			if i < len(a.Value) {
				found = a.Value[i]
			}
			found.IsRunning = found.InUse != "" && hasWriter(v, a.ID, change)
			found.InUse = clip.Marked(found.InUse, maxPath)
			found.NewerFile = clip.Marked(found.NewerFile, maxPath)
			if other, isKnown := findings[change]; !isKnown || isWorse(found, other) {
				findings[change] = found
			}
		}
	}
	return findings
}

// hasWriter reports whether a task on a node can write to the data of a change, under any name of its service.
func hasWriter(v *state.View, node string, change data.MountChange) bool {
	key := state.ServiceKey(change.Stack, change.Service)
	_, tasks := volumes.Users(v, state.VolumeKey(node, change.Kind, change.Volume))
	return slices.ContainsFunc(tasks, func(id string) bool {
		t, _ := v.Tasks.Get(id)
		report, _ := v.Reports.Get(id)
		spec := v.ServiceSpec(t.Value.Spec)
		isOwn := t.Value.Key() == key || !v.Services.Has(key)
		return isOwn && !report.Value.HasEnded() && !spec.Job()
	})
}

// isWorse orders the findings of several nodes, so that the result does not depend on which answers first.
func isWorse(a, b data.MountFinding) bool {
	if a.KeepsFiles != b.KeepsFiles {
		return b.KeepsFiles
	}
	if a.IsRunning != b.IsRunning {
		return a.IsRunning
	}
	return cmp.Or(cmp.Compare(a.NewerFile, b.NewerFile), cmp.Compare(a.InUse, b.InUse)) > 0
}

// byNode assigns each change to the nodes that have its data. A host path on a machine that the service does not use
// is other data.
func byNode(v *state.View, changes []data.MountChange) map[string][]data.MountChange {
	nodes := map[string][]data.MountChange{}
	for _, change := range changes {
		var all, used []string
		for key, e := range v.Volumes.All() {
			if e.Value.Kind != change.Kind || e.Value.Name != change.Volume {
				continue
			}
			all = append(all, e.Value.Node)
			if users, _ := volumes.Users(v, key); slices.Contains(users, state.ServiceKey(change.Stack, change.Service)) {
				used = append(used, e.Value.Node)
			}
		}
		if change.Kind == manifest.MountBind && len(used) > 0 {
			all = used
		}
		for _, node := range all {
			nodes[node] = append(nodes[node], change)
		}
	}
	return nodes
}

func askNode(ctx context.Context, host feature.Host, node string, in api.MountChanges) ([]data.MountFinding, error) {
	if node != host.ID && (host.Peers.IsStandalone() || nodes.IsLost(host.View(), node)) {
		return nil, nil
	}
	local := func(ctx context.Context, in api.MountChanges) ([]data.MountFinding, error) {
		return inspect(ctx, host, in)
	}
	return peer.Call(ctx, host.Peers.Node(node), api.NodeMountFindings.Call, in, local)
}

// MountRoutes returns the routes that answer [Ask].
func MountRoutes(host feature.Host) []api.Route {
	return []api.Route{
		api.NodeMountFindings.Handle(func(ctx context.Context, _ api.Reader, in api.MountChanges) ([]data.MountFinding, error) {
			return inspect(ctx, host, in)
		}),
	}
}

// stacksWithNewMounts spares most commits the search for changes. It leaves out the stacks that policy denies.
func stacksWithNewMounts(v *state.View, b *manifest.Bundle, reviews map[string]accept.Review) (stacks []*manifest.Stack) {
	isSameMount := func(a, b manifest.Mount) bool {
		return a.Kind == b.Kind && a.Source == b.Source && a.Target == b.Target && a.Seed == b.Seed
	}
	isSame := func(a, b manifest.Container) bool {
		return slices.EqualFunc(a.Mounts, b.Mounts, isSameMount) && a.Env["PGDATA"] == b.Env["PGDATA"]
	}
	for i := range b.Stacks {
		stack := &b.Stacks[i]
		isChanged := slices.ContainsFunc(stack.Services, func(next manifest.Service) bool {
			svc, _ := v.Services.Get(state.ServiceKey(stack.Name, next.Name))
			return !slices.EqualFunc(v.ServiceSpec(svc.Value.Target).Containers, next.Containers, isSame)
		})
		if (isChanged || hasWrittenFiles(v, stack.Name)) && !reviews[stack.Name].Deny {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

func hasWrittenFiles(v *state.View, stack string) bool {
	for range volumes.WrittenTo(v, stack) {
		return true
	}
	return false
}

// inspect compares the files of changed mounts on this node.
func inspect(ctx context.Context, host feature.Host, in api.MountChanges) ([]data.MountFinding, error) {
	if len(in.Changes) > maxChanges {
		return nil, api.Invalidf("more than %d changed mounts", maxChanges)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	result := make(chan []data.MountFinding, 1)
	go func() { // a file server may hang
		var answers []data.MountFinding
		for _, change := range in.Changes {
			answers = append(answers, inspectChange(ctx, host, in.Source, change))
		}
		result <- answers
	}()
	select {
	case answers := <-result:
		return answers, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func inspectChange(ctx context.Context, host feature.Host, source string, change data.MountChange) data.MountFinding {
	v := host.View()
	e, _ := v.Volumes.Get(state.VolumeKey(host.ID, change.Kind, change.Volume))
	if change.Committed != "" && change.Kind.IsWorkCopy() {
		edit, err := host.Worker.FindDiscardedEdit(ctx, e.Value, change.Committed)
		return data.MountFinding{KeepsFiles: err == nil && edit == "", NewerFile: edit}
	}
	if change.Committed != "" {
		return inspectSeed(ctx, host, e.Value, change.Committed)
	}
	dir := locate(v, e.Value)
	if dir == "" || !staysInside(dir, change.Below) {
		return data.MountFinding{}
	}
	old, next := filepath.Join(dir, change.Below), change.HostPath
	if change.IsNewPGDATA { // like a switch to another existing volume
		_, err := os.Lstat(filepath.Join(old, "PG_VERSION"))
		return data.MountFinding{KeepsFiles: err == nil}
	}
	if change.Kind == manifest.MountBind && next == "" && data.IsSystem(old) && !manifest.IsWithin(old, "/tmp") {
		return data.MountFinding{KeepsFiles: true} // only /tmp may hold data, until a reboot
	}
	if logDirectory.MatchString(change.Target) && hostpath.HasOnly(ctx, old, logFile.MatchString) {
		return data.MountFinding{KeepsFiles: true}
	}
	if next != "" {
		var err error
		if next, err = host.Worker.ResolveHostPath(source, change.Stack, change.Service, next); err != nil {
			return data.MountFinding{}
		}
	}
	_, hadFiles := identity.Get(v, e.Value)
	return compareFiles(ctx, old, next, hadFiles)
}

// A mount holds only logs if both its path and the names of its files say so. Databases number their logs.
var (
	logDirectory = regexp.MustCompile(`/logs?(/|$)`)
	logFile      = regexp.MustCompile(`/[a-zA-Z][^/]*[._]log([.-][0-9-]+)?(\.gz)?$`)
)

// locate returns the directory of a volume on its node. It returns "" if the files there do not tell what the volume
// holds: for a device, the volumes of replicas, a work copy, and managed data that is missing.
func locate(v *state.View, vol state.Volume) string {
	if vol.Kind == manifest.MountBind {
		return vol.Name
	}
	node, _ := v.Nodes.Get(vol.Node)
	stack, _ := v.Stacks.Get(vol.Stack)
	release := v.AppliedRelease(&stack.Value)
	isPlain := vol.Kind == manifest.MountVolume || vol.Kind == manifest.MountData
	if !isPlain || release == nil || !volumes.IsPortable(&release.Stack, vol) {
		return ""
	}
	dir := volume.Dir(node.Value.DataRoot, release.Stack.DataRoot, vol)
	if !filepath.IsAbs(dir) || hostpath.IsMissing(dir) || volumeid.Check(v, node.Value.DataRoot, release.Stack.DataRoot, vol) != nil {
		return ""
	}
	return dir
}

// staysInside reports whether no link leads a relative path out of a directory.
func staysInside(dir, rel string) bool {
	if rel == "." {
		return true
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return false
	}
	defer root.Close()
	_, err = root.Stat(rel)
	return filepath.IsLocal(rel) && (err == nil || errors.Is(err, os.ErrNotExist))
}

// compareFiles finds out whether a program loses files if next, which may be empty, replaces old.
func compareFiles(ctx context.Context, old, next string, hadFiles bool) (found data.MountFinding) {
	hasFiles, err := hostpath.HasFiles(ctx, old)
	switch {
	case err != nil:
	case next == "":
		found.KeepsFiles = !hasFiles
	case hasFiles && hostpath.IsSame(old, next): // one is a link to the other
		found.KeepsFiles = true
	case hasFiles:
		hasCopies, newer := hostpath.Compare(ctx, next, old)
		found = data.MountFinding{KeepsFiles: hasCopies && newer == "", InUse: old, NewerFile: newer}
	case hadFiles && hostpath.IsMissing(old): // it was moved, but perhaps not to next
		found.KeepsFiles, _ = hostpath.HasFiles(ctx, next)
	default:
		found.KeepsFiles = true
	}
	return found
}

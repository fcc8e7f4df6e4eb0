// Package disklook asks the nodes what is on their disks: whether a revision that changes mounts would leave files
// behind, and which of them have the files of a service.
package disklook

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/hostpath"
	"github.com/gitopsd/gitopsd/cluster/internal/volumeid"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	askTimeout = 10 * time.Second
	// maxChanges limits the changes that one node compares. Further ones wait for approval.
	maxChanges = 1000
)

// Ask returns the value of [reconcile.Intake.KeepsFiles]. It looks only at paths that are mounted now, and at those
// that policy has allowed. A node that does not answer may have files.
func Ask(
	ctx context.Context, host feature.Host, b *manifest.Bundle, reviews map[string]reconcile.Review,
) func(reconcile.MountChange) bool {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	v := host.View()
	stacks := stacksWithNewMounts(v, b, reviews)
	if len(stacks) == 0 || v.Volumes.Len() == 0 {
		return nil
	}
	changes := reconcile.MountChanges(v, b, stacks)
	keeps := map[reconcile.MountChange]bool{}
	var mu sync.Mutex
	var group sync.WaitGroup
	for node, own := range byNode(v, changes) {
		group.Go(func() {
			answers, err := askNode(ctx, host, node, api.MountChanges{Source: b.Source, Changes: own[:min(len(own), maxChanges)]})
			if err != nil {
				host.Logger.Warn("failed to inspect changed mounts", "node", v.NodeName(node), "err", err)
			}
			mu.Lock()
			defer mu.Unlock()
			for i, change := range own {
				others, isKnown := keeps[change]
				keeps[change] = i < len(answers) && answers[i] && (others || !isKnown)
			}
		})
	}
	group.Wait()
	return func(change reconcile.MountChange) bool { return keeps[change] }
}

// byNode assigns each change to the nodes that have its data. A host path on a machine that the service does not use
// is other data.
func byNode(v *state.View, changes []reconcile.MountChange) map[string][]reconcile.MountChange {
	nodes := map[string][]reconcile.MountChange{}
	for _, change := range changes {
		var all, used []string
		for key, e := range v.Volumes.All() {
			if e.Value.Kind != change.Kind || e.Value.Name != change.Volume {
				continue
			}
			all = append(all, e.Value.Node)
			if users, _ := reconcile.VolumeUsers(v, key); slices.Contains(users, state.ServiceKey(change.Stack, change.Service)) {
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

func askNode(ctx context.Context, host feature.Host, node string, in api.MountChanges) ([]bool, error) {
	if node == host.ID {
		return Inspect(ctx, host, in)
	}
	if host.Peers.IsStandalone() || reconcile.IsNodeLost(host.View(), node) {
		return nil, nil
	}
	client, err := host.Peers.Client(node)
	if err != nil {
		return nil, err
	}
	return api.NodeMountChanges.Call(ctx, client, in)
}

// stacksWithNewMounts spares most commits the search for changes. It leaves out the stacks that policy denies.
func stacksWithNewMounts(v *state.View, b *manifest.Bundle, reviews map[string]reconcile.Review) (stacks []*manifest.Stack) {
	isSameMount := func(a, b manifest.Mount) bool {
		return a.Kind == b.Kind && a.Source == b.Source && a.Target == b.Target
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
		if isChanged && !reviews[stack.Name].Deny {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// Inspect answers [api.NodeMountChanges] for this node.
func Inspect(ctx context.Context, host feature.Host, in api.MountChanges) ([]bool, error) {
	if len(in.Changes) > maxChanges {
		return nil, api.Invalidf("more than %d changed mounts", maxChanges)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	result := make(chan []bool, 1)
	go func() { // a file server may hang
		var answers []bool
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

func inspectChange(ctx context.Context, host feature.Host, source string, change reconcile.MountChange) bool {
	v := host.View()
	e, _ := v.Volumes.Get(state.VolumeKey(host.ID, change.Kind, change.Volume))
	dir := locate(v, e.Value)
	if dir == "" || !staysInside(dir, change.Below) {
		return false
	}
	old, next := filepath.Join(dir, change.Below), change.HostPath
	if change.IsNewPGDATA { // like a switch to another existing volume
		_, err := os.Lstat(filepath.Join(old, "PG_VERSION"))
		return err == nil
	}
	if change.Kind == manifest.MountBind && next == "" && hostpath.IsSystem(old) && !manifest.IsWithin(old, "/tmp") {
		return true // only /tmp may hold data, until a reboot
	}
	if logDirectory.MatchString(change.Target) && hostpath.HasOnly(ctx, old, logFile.MatchString) {
		return true
	}
	if next != "" {
		var err error
		if next, err = host.Worker.ResolveHostPath(source, change.Stack, change.Service, next); err != nil {
			return false
		}
	}
	_, hadFiles := volumeid.Get(v, e.Value)
	return keepsFiles(ctx, old, next, hadFiles)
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
	if !isPlain || release == nil || !reconcile.IsPortable(&release.Stack, vol) {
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

// keepsFiles reports whether a program loses no files if next, which may be empty, replaces old.
func keepsFiles(ctx context.Context, old, next string, hadFiles bool) bool {
	hasFiles, err := hostpath.HasFiles(ctx, old)
	switch {
	case err != nil:
		return false
	case next == "":
		return !hasFiles
	case hasFiles:
		return hostpath.HasFilesOf(ctx, next, old)
	case hadFiles && hostpath.IsMissing(old): // it was moved, but perhaps not to next
		hasArrived, _ := hostpath.HasFiles(ctx, next)
		return hasArrived
	}
	return true
}

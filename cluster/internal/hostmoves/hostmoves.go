// Package hostmoves asks the nodes whether a revision that changes host paths would leave files behind.
package hostmoves

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/hostpath"
	"github.com/gitopsd/gitopsd/cluster/internal/volumeid"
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
) func(old, next string) bool {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	v := host.View()
	changes := findChanges(v, b, reviews)
	keeps := map[[2]string]bool{}
	var mu sync.Mutex
	var group sync.WaitGroup
	for node, own := range byNode(v, changes) {
		group.Go(func() {
			answers, err := askNode(ctx, host, node, api.HostPathChanges{Source: b.Source, Changes: own[:min(len(own), maxChanges)]})
			if err != nil {
				host.Logger.Warn("failed to compare host paths", "node", v.NodeName(node), "err", err)
			}
			mu.Lock()
			defer mu.Unlock()
			for i, change := range own {
				pair := [2]string{change.Old, change.New}
				others, isKnown := keeps[pair]
				keeps[pair] = i < len(answers) && answers[i] && (others || !isKnown)
			}
		})
	}
	group.Wait()
	return func(old, next string) bool { return keeps[[2]string{old, next}] }
}

func byNode(v *state.View, changes []api.HostPathChange) map[string][]api.HostPathChange {
	nodes := map[string][]api.HostPathChange{}
	if len(changes) == 0 {
		return nodes
	}
	for _, e := range v.Volumes.All() {
		for _, change := range changes {
			if e.Value.Kind == manifest.MountBind && e.Value.Name == change.Old {
				nodes[e.Value.Node] = append(nodes[e.Value.Node], change)
			}
		}
	}
	return nodes
}

func askNode(ctx context.Context, host feature.Host, node string, in api.HostPathChanges) ([]bool, error) {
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
	return api.NodeHostPaths.Call(ctx, client, in)
}

// findChanges pairs each writable host path of the source's services with what may replace it: in the same service, or
// in a new one if that service is gone.
func findChanges(v *state.View, b *manifest.Bundle, reviews map[string]reconcile.Review) (changes []api.HostPathChange) {
	next := map[string]*manifest.Service{}
	var added []string
	for i := range b.Stacks {
		stack := &b.Stacks[i]
		for k := 0; k < len(stack.Services) && !reviews[stack.Name].Deny; k++ {
			key := state.ServiceKey(stack.Name, stack.Services[k].Name)
			next[key] = &stack.Services[k]
			if !v.Services.Has(key) {
				added = append(added, key)
			}
		}
	}
	for key, e := range v.Services.All() {
		name, _, _ := strings.Cut(key, "/")
		if stack := v.Stacks.Ref(name); stack == nil || stack.Value.Source != b.Source {
			continue
		}
		heirs := added
		if next[key] != nil {
			heirs = []string{key}
		}
		for _, heir := range heirs {
			for _, change := range compareMounts(v.ServiceSpec(e.Value.Target), next[heir], heir) {
				if !slices.Contains(changes, change) {
					changes = append(changes, change)
				}
			}
		}
	}
	return changes
}

func compareMounts(old, next *manifest.Service, nextKey string) (changes []api.HostPathChange) {
	for i := range old.Containers {
		now := cmp.Or(next.Container(old.Containers[i].Name), next.Main())
		for _, m := range old.Containers[i].Mounts {
			if m.Kind != manifest.MountBind || !m.Local() {
				continue
			}
			change := api.HostPathChange{Old: m.Source, New: now.HostPathAt(m.Target)}
			if change.New != "" {
				change.Stack, change.Service, _ = strings.Cut(nextKey, "/")
			}
			if change.New != change.Old {
				changes = append(changes, change)
			}
		}
	}
	return changes
}

// Inspect answers [api.NodeHostPaths] for this node.
func Inspect(ctx context.Context, host feature.Host, in api.HostPathChanges) ([]bool, error) {
	if len(in.Changes) > maxChanges {
		return nil, api.Invalidf("more than %d host paths to compare", maxChanges)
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

func inspectChange(ctx context.Context, host feature.Host, source string, change api.HostPathChange) bool {
	e, isRecorded := host.View().Volumes.Get(state.VolumeKey(host.ID, manifest.MountBind, change.Old))
	if !isRecorded {
		return false
	}
	next := change.New
	if next != "" {
		var err error
		if next, err = host.Worker.ResolveHostPath(source, change.Stack, change.Service, next); err != nil {
			return false
		}
	}
	_, hadFiles := volumeid.Get(host.View(), e.Value)
	return keepsFiles(ctx, e.Value.Name, next, hadFiles)
}

// keepsFiles reports whether a program loses no files if next, which may be empty, replaces old.
func keepsFiles(ctx context.Context, old, next string, hadFiles bool) bool {
	if next == "" && hostpath.IsSystem(old) && !hostpath.IsWithin(old, "/tmp") { // that may hold data until a reboot
		return true
	}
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

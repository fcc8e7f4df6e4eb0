package taskrun

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file makes a container see its mounts as they are at its start, although it has bound them at its creation.

// Sources has the file that each source of a container's mounts was when it was created, by path.
type Sources map[string]fs.FileInfo

// areIntact reports whether each path still leads to the same file. Nil means that they are unknown.
func (s Sources) areIntact() bool {
	for path, was := range s {
		if now, err := os.Stat(path); err != nil || !os.SameFile(was, now) {
			return false
		}
	}
	return s != nil
}

// recordSources precedes the creation of a container.
func (j *Job) recordSources(c *manifest.Container, mounts []runtime.HostMount) {
	sources := Sources{}
	add := func(path string) {
		if info, err := os.Stat(path); err == nil { // otherwise the creation fails
			sources[path] = info
		}
	}
	for _, m := range mounts {
		if m.Type == "bind" && m.From == nil {
			add(m.Source)
		}
	}
	for _, m := range c.Mounts {
		if m.Kind == manifest.MountBind { // a link in it may come to lead elsewhere
			add(m.Source)
		}
	}
	if j.Sources != nil {
		j.Sources[c.Name] = sources
	}
}

// rebindMounts creates the unstarted containers of the attempt again if one that is to start has an outdated mount. All
// of them, because they may share namespaces.
func (j *Job) rebindMounts(ctx context.Context) Result {
	idOf := func(c *manifest.Container) string {
		return ContainerID(j.Task.ID, c.Name, j.Task.Spec.Name, j.Action.Attempt)
	}
	isOutdated := func(c *manifest.Container) bool {
		return slices.Contains(j.Action.Containers, idOf(c)) && len(c.Mounts) > 0 && !j.Sources[c.Name].areIntact()
	}
	if !slices.ContainsFunc(j.Task.Spec.CreateOrder(), isOutdated) {
		return Result{}
	}
	ns, err := j.findNamespace(ctx)
	if err != nil {
		return Result{Err: err}
	}
	again := *j
	var unstarted []*manifest.Container
	for _, c := range j.ofAttempt(j.Task.Spec.CreateOrder()) {
		now, err := j.cfg.Runtime.Get(ctx, idOf(c))
		if err == nil && now.Phase == runtime.Created {
			was := ToObserved(now)
			again.Action = converge.Action{Attempt: was.Attempt, Streak: was.Streak, Failures: was.Failures, Renewals: was.Renewals}
			unstarted = append(unstarted, c)
			err = j.cfg.Runtime.Remove(ctx, now.ID)
		}
		if err != nil {
			return Result{Err: fmt.Errorf("create container %s again: %w", c.Name, err)}
		}
	}
	return again.createContainers(ctx, ns, unstarted)
}

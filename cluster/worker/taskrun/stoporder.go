package taskrun

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// minPodGrace is the time that a container of a pod gets after the stop signal, even if the grace period is used up.
const minPodGrace = 2 * time.Second

// ContainerStop holds the two steps of stopping a container.
type ContainerStop struct {
	Name string
	Hook func()
	Stop func(grace time.Duration) error
}

// ConcurrentStops names the ordinary containers of a pod, as opposed to its init containers and native sidecars. It
// returns nil for other tasks.
func ConcurrentStops(spec *manifest.Service) (names []string) {
	if !spec.IsPod() && spec.DNS.Domain == "" { // the domain identifies the pods of earlier releases
		return nil
	}
	isAwaited := map[string]bool{}
	for i := range spec.Containers {
		for _, d := range spec.Containers[i].DependsOn {
			isAwaited[d.Service] = true
		}
	}
	for i := range spec.Containers {
		if name := spec.Containers[i].Name; !isAwaited[name] {
			names = append(names, name)
		}
	}
	return names
}

// StopInOrder stops containers that are given in reverse start order. Unless some are concurrent, they stop one after
// the other, each with a grace period of its own.
func StopInOrder(all []ContainerStop, concurrent []string, grace time.Duration) error {
	if len(concurrent) > 0 {
		return stopPod(all, concurrent, grace)
	}
	var errs []error
	for _, c := range all {
		c.Hook()
		errs = append(errs, c.Stop(grace))
	}
	return errors.Join(errs...)
}

// stopPod starts all hooks at once. An ordinary container gets its signal after its own hook, and a native sidecar
// after the containers that started later have exited. All share one grace period.
func stopPod(all []ContainerStop, ordinary []string, grace time.Duration) error {
	deadline := time.Now().Add(grace)
	errs := make([]error, len(all))
	stopped := make([]chan struct{}, len(all))
	var group sync.WaitGroup
	for i, c := range all {
		stopped[i] = make(chan struct{})
		group.Go(func() {
			defer close(stopped[i])
			c.Hook()
			for k := 0; k < i && !slices.Contains(ordinary, c.Name); k++ {
				select {
				case <-stopped[k]:
				case <-time.After(time.Until(deadline)):
				}
			}
			errs[i] = c.Stop(max(time.Until(deadline), min(grace, minPodGrace)))
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

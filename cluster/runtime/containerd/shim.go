package containerd

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// shimGroupAnnotation names the shim that a container joins. Kubernetes' containers of one pod share theirs in the same way.
const shimGroupAnnotation = "io.containerd.runc.v2.group"

const (
	// shimMembers is the most containers per shim. All of them are affected if it dies.
	shimMembers = 8
	// shimOpen is how long a shim accepts new containers. Later containers get a new shim, so they use the containerd
	// and shim binary that are current then.
	shimOpen = 10 * time.Second
)

// shims decides which containers share a shim. Starting a shim is a seventh of the cost of starting a container, and
// each uses several megabytes.
//
// The first container starts the shim. Two that started it concurrently would race for its socket, so the others wait
// until the first is created. A shim exits when its last container is removed, and a create that arrives at that moment
// fails. Therefore no container joins a shim after one has started to leave it, and none leaves while another is
// joining.
type shims struct {
	mu sync.Mutex
	//inplace:ok only used under mu
	open map[string][]*shim // the shims that a group's next containers may join, oldest first
	of   map[string]*shim   // by container
}

type shim struct {
	name     string // unique
	stack    string
	began    time.Time
	services map[string]bool // the services that have a container in it
	joining  sync.WaitGroup
	first    chan struct{} // closed when the creation of the first container has finished
	failed   bool          // that creation failed, so the shim does not exist; read after first
}

// join returns the name of the shim for a new container, or "" if it gets its own. The caller must report through
// joined whether the container was created; only the first call counts. join may wait for the shim's first container,
// so the caller must not hold anything that its creation needs.
func (s *shims) join(ctx context.Context, c *runtime.ContainerSpec, now time.Time) (name string, joined func(created bool), err error) {
	if c.Stack == "" || firstOf(c.Spec.Runtime, runtimeName) != runtimeName { // a shared shim would run it with the wrong runtime
		return "", func(bool) {}, nil
	}
	for {
		to, isFirst := s.enter(c, now)
		if !isFirst {
			select {
			case <-to.first:
			case <-ctx.Done():
				to.joining.Done()
				return "", nil, ctx.Err()
			}
			if to.failed {
				to.joining.Done()
				continue
			}
		}
		var once sync.Once
		return to.name, func(created bool) { once.Do(func() { s.joined(c.ID, to, isFirst, created) }) }, nil
	}
}

// enter reserves a container's place in a shim, and reports whether it is the first.
func (s *shims) enter(c *runtime.ContainerSpec, now time.Time) (to *shim, isFirst bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	open := slices.DeleteFunc(s.open[c.Stack], func(have *shim) bool { return len(have.services) == shimMembers || now.Sub(have.began) > shimOpen })
	i := slices.IndexFunc(open, func(have *shim) bool { return !have.services[c.Service] })
	isFirst = i < 0
	if isFirst {
		i = len(open)
		open = append(open, &shim{
			name: c.ID + "-" + strconv.FormatInt(now.UnixNano(), 36), stack: c.Stack, began: now,
			services: map[string]bool{}, first: make(chan struct{}),
		})
	}
	s.open[c.Stack] = open
	open[i].services[c.Service] = true
	open[i].joining.Add(1)
	return open[i], isFirst
}

// joined records whether a container was created in a shim.
func (s *shims) joined(id string, to *shim, isFirst, created bool) {
	s.mu.Lock()
	if created {
		s.of[id] = to
	} else if isFirst {
		to.failed = true
		s.close(to)
	}
	s.mu.Unlock()
	if isFirst {
		close(to.first)
	}
	to.joining.Done()
}

// leave blocks until a container may leave its shim. It waits for joining containers, so the caller must not hold
// anything that they need.
func (s *shims) leave(id string) {
	s.mu.Lock()
	from := s.of[id]
	if from == nil {
		s.mu.Unlock()
		return
	}
	delete(s.of, id)
	s.close(from)
	s.mu.Unlock()
	from.joining.Wait()
}

// close stops further containers from joining a shim. The caller holds mu.
func (s *shims) close(to *shim) {
	s.open[to.stack] = slices.DeleteFunc(s.open[to.stack], func(open *shim) bool { return open == to })
	if len(s.open[to.stack]) == 0 {
		delete(s.open, to.stack)
	}
}

package containerd

import (
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// originRetention is how long the origin of a finished command is kept, for events that are still on their way.
const originRetention = 10 * time.Second

type execProcess struct {
	container string
	pid       int
}

// execOrigins remembers why each command was started in a container.
type execOrigins struct{ byProcess sync.Map }

func originOf(req runtime.ExecRequest) runtime.Origin {
	switch {
	case req.ByOperator:
		return runtime.OriginOperator
	case req.Interval > 0:
		return runtime.OriginHealthCheck
	}
	return runtime.OriginHook
}

func (o *execOrigins) recorder(container string, origin runtime.Origin) func(pid int) (ended func()) {
	return func(pid int) func() {
		key := execProcess{container, pid}
		o.byProcess.Store(key, &origin)
		return func() { time.AfterFunc(originRetention, func() { o.byProcess.CompareAndDelete(key, &origin) }) }
	}
}

// ExecOrigin returns why this agent started a process in a container, or "" if it did not.
func (r *Runtime) ExecOrigin(container string, pid int) runtime.Origin {
	if origin, ok := r.execs.byProcess.Load(execProcess{container, pid}); ok {
		return *origin.(*runtime.Origin)
	}
	return ""
}

package containerd

import (
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/worker"
)

// originRetention is how long the origin of a finished command is kept, for events that are still on their way.
const originRetention = 10 * time.Second

type execProcess struct {
	container string
	pid       int
}

// execOrigins remembers why each command was started in a container.
type execOrigins struct{ byProcess sync.Map }

func originOf(req worker.ExecRequest) worker.Origin {
	switch {
	case req.ByOperator:
		return worker.OriginOperator
	case req.Interval > 0:
		return worker.OriginHealthCheck
	}
	return worker.OriginHook
}

func (o *execOrigins) recorder(container string, origin worker.Origin) func(pid int) (ended func()) {
	return func(pid int) func() {
		key := execProcess{container, pid}
		o.byProcess.Store(key, &origin)
		return func() { time.AfterFunc(originRetention, func() { o.byProcess.CompareAndDelete(key, &origin) }) }
	}
}

// ExecOrigin returns why this agent started a process in a container, or "" if it did not.
func (r *Runtime) ExecOrigin(container string, pid int) worker.Origin {
	if origin, ok := r.execs.byProcess.Load(execProcess{container, pid}); ok {
		return *origin.(*worker.Origin)
	}
	return ""
}

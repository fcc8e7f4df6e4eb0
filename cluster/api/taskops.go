package api

import (
	"context"
	"regexp"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonStopped is given for a service that [Stop] keeps from running.
const ReasonStopped = catalog.ServiceStopped

var (
	// Stop keeps Operation.Stack, or only its Service, stopped. With Force, the stack need not exist yet.
	Stop = newAction("stop", RoleOperator, stackScope, validateStop, RunsLocally, precedesTarget)
	// Start reverts [Stop].
	Start = newAction("start", RoleOperator, stackScope, validateStop, RunsLocally, precedesTarget)
	// RecordAccess adds a copy or port-forward session of Operation.Task to the audit trail.
	RecordAccess = newAction("task.access", RoleOperator, stackScope, checkFields[struct{}](requireTask))

	// ListProcesses lists the processes in all containers of a task.
	ListProcesses = newEndpoint[TaskQuery, []Process]("GET /v1/processes", RoleViewer, stackScope,
		"List the processes of a task")
	// CopyFiles transfers a tar archive from or to a running container.
	CopyFiles = newSession[CopyRequest]("POST /v1/copy", RoleOperator, stackScope, "Copy files from or to a task")
	// Attach connects to the standard input and the output of a container's own process.
	Attach = newSession[TaskAccess]("POST /v1/attach", RoleOperator, stackScope, "Attach to the console of a task")
	// ForwardPort carries one TCP connection to a task.
	ForwardPort = newSession[ForwardRequest]("POST /v1/port-forward", RoleOperator, stackScope,
		"Connect to a TCP port of a task")
)

// Process is a process of a container. Its arguments are omitted, because they may hold secrets.
type Process struct {
	Task      string `json:"task"`
	Container string `json:"container"`
	PID       int    `json:"pid"` // on the node
	Parent    int    `json:"parent"`
	UID       int    `json:"uid"`
	State     string `json:"state"`
	Threads   int    `json:"threads"`
	Memory    int64  `json:"memory"` // resident bytes
	Name      string `json:"name"`
}

// TaskAccess selects the container of a session.
type TaskAccess struct {
	Task      string `json:"task"`
	Container string `json:"container,omitempty"` // empty means the main one
	Actor     string `json:"actor,omitempty"`     // as in Operation
}

// CopyRequest is the request of [CopyFiles].
type CopyRequest struct {
	TaskAccess
	Path       string `json:"path"`
	Upload     bool   `json:"upload,omitempty"`
	KeepOwners bool   `json:"keepOwners,omitempty"` // otherwise uploaded files belong to root
}

// ForwardRequest is the request of [ForwardPort].
type ForwardRequest struct {
	TaskAccess
	Port uint16 `json:"port"`
}

var stackName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-z0-9][a-z0-9_.-]{0,199}$`)
})

func validateStop(op Operation, _ struct{}) error {
	return op.require(stackName().MatchString(op.Stack), "a stack name of lowercase letters, digits, - and _")
}

// CheckTask returns an error unless the task exists and is within the caller's scope.
func (r Reader) CheckTask(id string) error {
	if err := r.caller.reach(stackOf(id)); err != nil {
		return err
	}
	if v := r.backend.View(); v.Tasks.Ref(id) == nil {
		return r.caller.noTask(v, id)
	}
	return nil
}

// auditWindow is the period in which identical sessions are recorded once. A browser behind a
// forwarded port would otherwise flood the audit trail.
const auditWindow = 10 * time.Minute

// AuditAccess records a session in the audit trail. It may be called only by the handler of a route.
func (r Reader) AuditAccess(ctx context.Context, access TaskAccess, what string) {
	v := r.backend.View()
	t, _ := v.Tasks.Get(access.Task)
	op := Operation{Kind: RecordAccess.Kind, Stack: t.Value.Stack, Service: t.Value.Service, Task: access.Task}
	op.Actor, op.From = r.caller.attribution(access.Actor, "")
	r.server.cfg.Log.Info("task session started", "task", op.Task, "what", what, "actor", op.Actor, "from", op.From)
	if r.caller.Node == "" { // otherwise the forwarding node has recorded it
		op.Reason = clip.Marked(what, maxReason/2)
		op.ID = manifest.Hash([]any{auditSalt, op, time.Now().Truncate(auditWindow)})
		r.server.auditSession(ctx, v, op)
	}
}

// auditSalt keeps callers from using up the request ID of a later audit event.
var auditSalt = NewRequestID()

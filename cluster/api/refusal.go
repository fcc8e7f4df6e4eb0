package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RecordRefusal adds a refused request to the audit trail. Operation.Reason describes it.
var RecordRefusal = newAction[struct{}](state.EventRefused, roleNode, clusterScope, nil)

// maxRefusals limits the refused requests that a node records for one caller in a minute. It logs all of them.
const maxRefusals = 10

// refusalCounts counts the recorded refusals of the current minute.
type refusalCounts struct {
	mu       sync.Mutex
	minute   time.Time
	byCaller map[string]int
}

func (c *refusalCounts) allow(caller string, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if minute := now.Truncate(time.Minute); !minute.Equal(c.minute) {
		c.minute = minute
		c.byCaller = map[string]int{}
	}
	c.byCaller[caller]++
	return c.byCaller[caller] <= maxRefusals
}

// refusedOperation is the error of an operation, for the audit trail.
type refusedOperation struct {
	error
	op *Operation
}

func (e refusedOperation) Unwrap() error { return e.error }

// auditRefusal records a request of a known user that a role, a scope or policy has refused. It leaves out reads, which
// clients try routinely, and what another node has forwarded, because that node records it.
func (s *Server) auditRefusal(ctx context.Context, r *http.Request, caller Caller, err error) {
	if KindOf(err) != Denied || r.Method == http.MethodGet || caller.Role == "" || caller.Node != "" {
		return
	}
	v := s.cfg.Backend.View()
	record := Operation{Kind: RecordRefusal.Kind}
	record.Actor, record.From = caller.attribution("", "")
	what := r.Pattern
	if refused, isOperation := errors.AsType[refusedOperation](err); isOperation {
		op := refused.op
		record.Actor, _ = caller.attribution(op.Actor, "")
		what = strings.TrimSpace(string(op.Kind) + " " + cmp.Or(path.Join(op.Stack, op.Service), op.Source))
		if caller.sees(op.Stack) && v.Stacks.Has(op.Stack) {
			record.Stack = op.Stack
		}
	}
	record.Reason = clip.Marked(manifest.MaskText(clip.Marked(what, maxReason/8)+": "+err.Error()), maxReason/2)
	s.cfg.Log.Info("request refused", "actor", record.Actor, "from", record.From, "why", record.Reason)
	if s.refusals.allow(caller.Name, s.cfg.Now()) {
		record.ID = manifest.Hash([]any{auditSalt, record, s.cfg.Now().Truncate(time.Minute)})
		s.auditSession(ctx, v, record)
	}
}

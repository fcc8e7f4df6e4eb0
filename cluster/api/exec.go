package api

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-shellwords"

	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The values of [Operation.Version].
const (
	VersionGit     = "git"     // also if it has stalled or was rolled back
	VersionRunning = "running" // the one that is deployed
)

// overridesTimeout bounds the wait for the leader to evaluate [Operation.Overrides].
const overridesTimeout = 15 * time.Second

func validateRun(op Operation) error {
	return op.require(slices.Contains([]string{"", VersionGit, VersionRunning}, op.Version), "the revision git or running")
}

// LogID returns the task ID under which the output is logged once the command has no client.
func (r ExecRequest) LogID() string {
	if r.Run {
		return r.Task
	}
	return state.TaskID(stackOf(r.Task), "exec-"+manifest.Hash(r.Session)[:8], 1, 1)
}

// Overrides validates the request, and returns what it changes in the container. For exec, that is only the user.
func (r ExecRequest) Overrides() (*operate.Overrides, error) {
	if r.WorkingDir != "" && !path.IsAbs(r.WorkingDir) {
		return nil, Invalidf("the working directory %.100q must be an absolute path", r.WorkingDir)
	}
	if slices.ContainsFunc(r.Env, func(variable string) bool { return strings.Index(variable, "=") < 1 }) {
		return nil, Invalidf("a variable lacks its name or value; write KEY=VALUE")
	}
	if !r.Run {
		return &operate.Overrides{Container: r.Container, User: r.User}, nil
	}
	o := &operate.Overrides{Command: r.Command, Env: r.Env, User: r.User, WorkingDir: r.WorkingDir}
	if r.Entrypoint != nil {
		parser := shellwords.NewParser() // as in Docker Compose
		words, err := parser.Parse(*r.Entrypoint)
		if err != nil || parser.Position >= 0 {
			return nil, Invalidf(`the entrypoint has an open quote or a shell operator; write it as "sh -c 'SCRIPT'"`)
		}
		o.Entrypoint = &words
	}
	return o, nil
}

func (r ExecRequest) check(c Caller) error {
	switch {
	case (r.Signal != "" || r.Detach) && r.Session == "":
		return Invalidf("a signal or a detached command needs a session")
	case !slices.Contains([]string{"", "SIGHUP", "SIGINT", "SIGTERM", "SIGKILL"}, r.Signal):
		return Invalidf("the signal must be SIGHUP, SIGINT, SIGTERM or SIGKILL")
	case len(r.Command) == 0 && !r.Run && r.Signal == "":
		return Invalidf("exec needs a command")
	case r.Force && c.Node == "":
		return c.authorize("run --force", RoleAdmin, clusterScope)
	}
	return nil
}

// admitSession has the leader record a session, and evaluate policy for its overrides. An admin, who could change the
// policy, does not need a leader for exec.
func (s *Server) admitSession(ctx context.Context, v *state.View, op Operation, req ExecRequest) error {
	overrides, err := req.Overrides()
	if err != nil {
		return err
	}
	if hasOverrides := req.Run || req.User != ""; !hasOverrides {
		s.auditSession(ctx, v, op)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, overridesTimeout)
	defer cancel()
	op.From = cmp.Or(nodeName(v, op.From), op.From)
	op.Overrides = overrides
	_, err = s.cfg.Backend.Operate(ctx, op)
	lacksLeader := ctx.Err() != nil || slices.Contains([]Kind{NoQuorum, NotLeader, Unknown}, KindOf(err))
	if lacksLeader && !req.Run && CallerOf(ctx).Role == RoleAdmin {
		return nil
	}
	return err
}

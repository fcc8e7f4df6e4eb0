package api

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Role is what a caller may do. Each role may do what those before it may.
type Role string

// The roles of callers. The zero value is that of an unauthenticated client, which must present an access token.
const (
	RoleViewer   Role = "viewer"   // read only
	RoleOperator Role = "operator" // operate stacks, and run commands in their tasks
	RoleAdmin    Role = "admin"    // all user operations: sources, secrets, nodes, tokens
	roleNode     Role = "node"     // requests between nodes
)

var roles = []Role{"", RoleViewer, RoleOperator, RoleAdmin, roleNode}

// may reports whether the role is at least least.
func (r Role) may(least Role) bool { return slices.Index(roles, r) >= slices.Index(roles, least) }

// Caller is the client of a request.
type Caller struct {
	Name   string   // of the user or program, for the audit trail
	From   string   // its origin: a node ID or an address
	Role   Role     // empty if unauthenticated
	Node   string   // ID of the calling node, which may be forwarding; empty for other callers
	Stacks []string // the stacks that it is limited to; empty = all

	access  string   // id of its access token
	granted []string // the entries of that token, from which Stacks follows
	session bool     // signed in to the web UI
	isLocal bool
}

// IsLocal reports whether the caller uses the node's own socket, which only root can open.
func (c Caller) IsLocal() bool { return c.isLocal }

type callerKey struct{}

// CallerOf returns the caller from a context that the server passed to a Backend, Live, Planner or Peers.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

func withCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// Remote returns the caller of a network connection, for [Server.Serve]. On a connection from a [trust.Port], that is
// the node in the peer's certificate. Any other caller is unauthenticated.
func Remote(c net.Conn) Caller {
	if p, ok := trust.PeerOf(c); ok {
		return Caller{Node: p.Node, Name: "node/" + p.Node, From: p.Node, Role: roleNode}
	}
	from := c.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host
	}
	return Caller{From: from}
}

// authorize returns an error unless the caller has the role and scope that an action requires.
func (c Caller) authorize(action string, least Role, scoped bool) error {
	switch {
	case least == roleNode && c.Node == "":
		return forbidden("%s is reserved for cluster nodes", action)
	case !c.Role.may(least):
		return forbidden("%s needs the role %s: %s has the role %s", action, least, c.Name, c.Role)
	case !scoped && len(c.Stacks) > 0:
		return forbidden("%s needs cluster-wide access: %s is limited to %s", action, c.Name, c.stacks())
	}
	return nil
}

// attribution returns the actor and origin of an operation, for the audit trail. Root on the socket may name the actor,
// and a node may name the actor and origin that it forwards for. The claims of other callers are ignored.
func (c Caller) attribution(actor, from string) (by, at string) {
	if c.access != "" || c.session {
		actor = ""
	}
	if c.Node == "" {
		from = ""
	}
	return cmp.Or(clip.Marked(actor, 100), c.Name), cmp.Or(clip.Marked(from, 100), c.From)
}

// sees reports whether a stack is within the caller's scope.
func (c Caller) sees(stack string) bool {
	return len(c.Stacks) == 0 || slices.Contains(c.Stacks, stack)
}

// reach returns an error unless the stack is within the caller's scope. Call it before checking that the stack exists,
// so that callers cannot discover other stacks.
func (c Caller) reach(stack string) error {
	switch {
	case c.sees(stack):
		return nil
	case stack == "":
		return forbidden("specify a stack: %s is limited to %s", c.Name, c.stacks())
	}
	return forbidden("no access to stack %q: %s is limited to %s", clip.Marked(stack, 100), c.Name, c.stacks())
}

func (c Caller) stacks() string {
	var sources []string
	for _, entry := range c.Stacks {
		if source, ok := strings.CutPrefix(entry, sourceGrant); ok {
			sources = append(sources, "source "+source)
		}
	}
	if sources != nil {
		return strings.Join(sources, ", ")
	}
	if len(c.Stacks) == 1 {
		return "stack " + c.Stacks[0]
	}
	return "stacks " + strings.Join(c.Stacks, ", ")
}

// stackOf returns the stack of a name of the form STACK/…, such as a task ID or service key.
func stackOf(id string) string {
	stack, _, _ := strings.Cut(id, "/")
	return stack
}

// within keeps only the stack names and STACK/… names that are in the caller's scope.
func (c Caller) within(names []string) []string {
	return without(names, func(n string) bool { return !c.sees(stackOf(n)) })
}

// notFound returns a NotFound error that suggests only names within the caller's scope.
func (c Caller) notFound(kind, name string, all []string) *Error {
	known := c.within(all)
	if len(known) == 0 && len(c.Stacks) > 0 { // others may exist outside the scope
		return newError(NotFound, fmt.Sprintf("there is no %s %q within the scope of this access token",
			kind, clip.Marked(name, 100)))
	}
	return NotFoundf(kind, name, known)
}

// noStack returns the error for a missing stack, with the cause if known: it was removed, or a revision that may add it
// awaits approval.
func (c Caller) noStack(v *state.View, name string) *Error {
	e := c.notFound("stack", name, v.Stacks.Keys())
	var removed state.Reason
	for _, event := range v.Events.All() {
		if ev := event.Value; ev.Stack == name && ev.Service == "" && ev.Kind == string(plan.ActRemove) && c.sees(name) {
			removed = ev.Reason
		}
	}
	if removed.ID != "" {
		e.Message = fmt.Sprintf("stack %q was removed: %s [%s]", name, removed.Message, removed.ID)
		return e
	}
	for source, s := range v.Sources.All() {
		if len(s.Value.Waiting) > 0 && len(c.Stacks) == 0 {
			e.Message += fmt.Sprintf(" (source %s is waiting: %s [%s])",
				source, s.Value.Waiting[0].Message, s.Value.Waiting[0].ID)
		}
	}
	return e
}

// noSource returns the error for a missing source. It names no source to a caller that is limited to some stacks.
func (c Caller) noSource(v *state.View, name string) *Error {
	if len(c.Stacks) > 0 {
		return newError(NotFound, "sources need cluster-wide access: this access token is limited to stacks")
	}
	return noSource(v, name)
}

func (c Caller) noTask(v *state.View, id string) *Error {
	return c.notFound("task", id, v.Tasks.Keys())
}

// noService returns the error for a missing service, with a hint if the applied revision has it but it has not started.
func (c Caller) noService(v *state.View, key string) *Error {
	e := c.notFound("service", key, v.Services.Keys())
	stack, service, _ := strings.Cut(key, "/")
	if st, _ := v.Stacks.Get(stack); st.Value.Applied != nil && c.sees(stack) {
		if rel, _ := v.Releases.Get(st.Value.Applied.Release); rel.Value.Services[service] != "" {
			e.Message = fmt.Sprintf("service %s has not started yet: `gitopsctl status %s` shows why", key, stack)
		}
	}
	return e
}

package api

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/trust"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Role is what a caller may do. Each role may do what those before it may.
type Role string

// The roles of callers. The zero value is a stranger's, who must show an access token.
const (
	RoleViewer   Role = "viewer"   // look
	RoleOperator Role = "operator" // steer stacks, and run commands in their tasks
	RoleAdmin    Role = "admin"    // everything that a person may: sources, secrets, nodes, tokens
	roleNode     Role = "node"     // what nodes ask of each other
)

var roles = []Role{"", RoleViewer, RoleOperator, RoleAdmin, roleNode}

// may says whether the role is at least another one.
func (r Role) may(least Role) bool { return slices.Index(roles, r) >= slices.Index(roles, least) }

// Caller is who asks for something.
type Caller struct {
	Name   string   // of a person or program, for the history
	From   string   // where it asks from: a node's id, or an address
	Role   Role     // of a stranger: none
	Node   string   // id of the node that asks, for itself or for a caller of its own; empty for all others
	Stacks []string // that it is for; empty = all

	access  string // id of its access token
	session bool   // signed in to the web UI
}

type callerKey struct{}

// CallerOf is who asks: of the context that a Backend, a Live, a Planner or Peers get from a server.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

func withCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// Remote is the caller at the other end of a connection over the network: the node that its certificate names, if it is of a [trust.Port]; else a stranger. It is
// for [Server.Serve].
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
		return mayNot("%s is reserved for cluster nodes", action)
	case !c.Role.may(least):
		return mayNot("%s needs the role %s: %s has the role %s", action, least, c.Name, c.Role)
	case !scoped && len(c.Stacks) > 0:
		return mayNot("%s needs cluster-wide access: %s is limited to %s", action, c.Name, c.stacks())
	}
	return nil
}

// signs is who an operation is by, and where from, for the history. Root on the socket may name the person behind it, a node tells what its own caller was; what
// others say of themselves does not count.
func (c Caller) signs(actor, from string) (by, at string) {
	if c.access != "" || c.session {
		actor = ""
	}
	if c.Node == "" {
		from = ""
	}
	return cmp.Or(clip(actor, 100), c.Name), cmp.Or(clip(from, 100), c.From)
}

// sees says whether a stack is within the caller's scope.
func (c Caller) sees(stack string) bool {
	return len(c.Stacks) == 0 || slices.Contains(c.Stacks, stack)
}

// reach says why a caller may not ask about a stack; nil if it may. It is asked before whether there is such a stack, so that nobody learns that of other people's.
func (c Caller) reach(stack string) error {
	switch {
	case c.sees(stack):
		return nil
	case stack == "":
		return mayNot("specify a stack: %s is limited to %s", c.Name, c.stacks())
	}
	return mayNot("no access to stack %q: %s is limited to %s", clip(stack, 100), c.Name, c.stacks())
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

// stackOf is the stack that a task, a service or what else is called STACK/… is of.
func stackOf(id string) string {
	stack, _, _ := strings.Cut(id, "/")
	return stack
}

// within keeps the names of stacks, and of what is called STACK/…, that the caller may know.
func (c Caller) within(names []string) []string {
	return slices.DeleteFunc(names, func(n string) bool { return !c.sees(stackOf(n)) })
}

// notFound names what else there is of a kind, as far as the caller may know it.
func (c Caller) notFound(kind, name string, all []string) *Error {
	known := c.within(all)
	if len(known) == 0 && len(c.Stacks) > 0 { // that there is nothing else may not be true
		return newError(NotFound, fmt.Sprintf("there is no %s %q within the scope of this access token",
			kind, clip(name, 100)))
	}
	return NotFoundf(kind, name, known)
}

// noStack says why there is none, where that is known: it was removed, or a revision that may bring it waits for a person.
func (c Caller) noStack(v *state.View, name string) *Error {
	e := c.notFound("stack", name, names(v.Stacks))
	var removed state.Reason
	for _, event := range v.Events.All() {
		if ev := event.Value; ev.Stack == name && ev.Service == "" && ev.Kind == string(reconcile.ActRemove) && c.sees(name) {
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

// noSource names no source to a caller that is for some stacks.
func (c Caller) noSource(v *state.View, name string) *Error {
	if len(c.Stacks) > 0 {
		return newError(NotFound, "sources need cluster-wide access: this access token is limited to stacks")
	}
	return noSource(v, name)
}

func (c Caller) noTask(v *state.View, id string) *Error {
	return c.notFound("task", id, names(v.Tasks))
}

// noService says where to look when Git asks for the service, and its turn has not come.
func (c Caller) noService(v *state.View, key string) *Error {
	e := c.notFound("service", key, names(v.Services))
	stack, service, _ := strings.Cut(key, "/")
	if st, _ := v.Stacks.Get(stack); st.Value.Applied != nil && c.sees(stack) {
		if rel, _ := v.Releases.Get(st.Value.Applied.Release); rel.Value.Services[service] != "" {
			e.Message = fmt.Sprintf("service %s has not started yet: `gitopsctl status %s` shows why", key, stack)
		}
	}
	return e
}

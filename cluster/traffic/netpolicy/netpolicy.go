// Package netpolicy explains network policy. It evaluates the deployed rules from the replicated
// state and sends no packet. Package network enforces the same rules.
//
// It also has the commands that turn load balancing on and off, and reports trusted proxies that miss tasks.
package netpolicy

import (
	"context"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxPairs bounds the pairs of tasks that one request evaluates.
const maxPairs = 10_000

// New returns the feature.
func New(host feature.Host) feature.Feature {
	handle := func(_ context.Context, r api.Reader, q api.ConnectionQuery) (api.ConnectionVerdict, error) {
		return explain(host.View(), r.Sees, q)
	}
	return feature.Feature{Routes: []api.Route{api.ExplainConnection.Handle(handle)}, Notices: proxyNotices}
}

// explain evaluates every pair of tasks, because their rules differ during a rollout.
func explain(v *state.View, sees func(stack string) bool, q api.ConnectionQuery) (out api.ConnectionVerdict, _ error) {
	port, err := manifest.ParsePortRange(q.Port)
	if err != nil || port.First != port.Last {
		return out, api.Invalidf("invalid port %.40q; use one container port, such as 5432 or 53/udp", q.Port)
	}
	services := visibleServices(v, sees)
	clients, err := resolve(services, q.From)
	if err != nil {
		return out, err
	}
	servers, err := resolve(services, q.To)
	if err == nil {
		servers = behindNodePort(v, services, servers, port)
	}
	switch {
	case err != nil:
		return out, err
	case clients[0].Service == "" && servers[0].Service == "":
		return out, api.Invalidf("neither address belongs to a task; name a service as the client or the server")
	case len(clients)*len(servers) > maxPairs:
		return out, api.Invalidf("the services have more than %d pairs of tasks; name a single task", maxPairs)
	}
	examples := map[bool][]api.ConnectionCheck{} // by result
	for _, from := range clients {
		for _, to := range servers {
			checks := bestPath(v, from, to, port)
			examples[isAllowed(checks)] = checks
		}
	}
	q.Port = port.String()
	allowed := examples[false] == nil
	return api.ConnectionVerdict{
		ConnectionQuery: q, Allowed: allowed, Checks: examples[allowed], Mixed: len(examples) > 1,
	}, nil
}

func isAllowed(checks []api.ConnectionCheck) bool {
	return !slices.ContainsFunc(checks, func(c api.ConnectionCheck) bool { return !c.Allowed })
}

// bestPath returns the checks of the first path that allows the connection, or else of the first path. Tasks on one
// network call each other by name, so for them any other path is only mentioned.
func bestPath(v *state.View, from, to end, port manifest.PortRange) []api.ConnectionCheck {
	paths := findPaths(v, from, to, port)
	for i, p := range paths {
		if checks := p.evaluate(port.Protocol); isAllowed(checks) {
			if i > 0 && paths[0].isShared {
				direct := paths[0].evaluate(port.Protocol)
				direct[0].Message += "; it can connect only " + p.message
				return direct
			}
			if i > 0 || slices.ContainsFunc(paths[1:], func(other path) bool {
				return p.isPublished && other.isPublished && !isAllowed(other.evaluate(port.Protocol))
			}) {
				checks[0].Message = "only " + checks[0].Message
			}
			return checks
		}
	}
	return paths[0].evaluate(port.Protocol)
}

func (p path) evaluate(protocol string) []api.ConnectionCheck {
	egress, _ := endpoints.Connection{From: p.from.Party, To: p.dialed, Protocol: protocol, Port: p.dialedPort}.Evaluate()
	_, ingress := endpoints.Connection{From: p.source, To: p.to.Party, Protocol: protocol, Port: p.port}.Evaluate()
	checks := []api.ConnectionCheck{
		{Name: "network", Allowed: !p.isBlocked, Message: p.message},
		describe("egress", egress, p.from), describe("ingress", ingress, p.to),
	}
	if p.isFromNode && ingress.List != nil {
		checks[2] = api.ConnectionCheck{
			Name: "ingress", Allowed: true, Message: "connections from a node's own network are not filtered",
		}
	}
	return checks
}

func describe(direction string, d endpoints.Decision, owner end) api.ConnectionCheck {
	out := api.ConnectionCheck{Name: direction, Allowed: d.Allows()}
	key := "x-gitops.allow." + direction
	switch {
	case d.List == nil:
		out.Message = fmt.Sprintf("%s has no %s rules", owner.name, direction)
	case owner.task.Manifest.IsPod(): // its files have no such key
		out.Rule = key
		out.Message = fmt.Sprintf("the network policies of %s admit only: %s", owner.name, d.List.Rules)
		if out.Allowed {
			out.Rule = fmt.Sprintf("%s[%d]", key, d.Rule)
			out.Message = fmt.Sprintf("the network policies of %s admit %s", owner.name, d.List.Rules[d.Rule])
		}
	case out.Allowed:
		out.Rule = fmt.Sprintf("%s[%d]", key, d.Rule)
		out.Message = fmt.Sprintf("%s of %s matches: %s", out.Rule, owner.name, d.List.Rules[d.Rule])
	default:
		out.Rule = key
		out.Message = fmt.Sprintf("no rule in %s of %s matches: %s", key, owner.name, d.List.Rules)
	}
	return out
}

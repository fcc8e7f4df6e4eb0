// Package netpolicy explains network policy. It evaluates the deployed rules from the replicated
// state and sends no packet. Package network enforces the same rules.
package netpolicy

import (
	"context"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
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
	return feature.Feature{Routes: []api.Route{api.ExplainConnection.Handle(handle)}}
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
			checks := check(v, from, to, port)
			examples[!slices.ContainsFunc(checks, func(c api.ConnectionCheck) bool { return !c.Allowed })] = checks
		}
	}
	q.Port = port.String()
	allowed := examples[false] == nil
	return api.ConnectionVerdict{
		ConnectionQuery: q, Allowed: allowed, Checks: examples[allowed], Mixed: len(examples) > 1,
	}, nil
}

func check(v *state.View, from, to end, port manifest.PortRange) []api.ConnectionCheck {
	path := findPath(v, &from, &to, port)
	path.Name = "network"
	connection := endpoints.Connection{From: from.Party, To: to.Party, Protocol: port.Protocol, Port: port.First}
	egress, ingress := connection.Evaluate()
	checks := []api.ConnectionCheck{path, describe("egress", egress, from), describe("ingress", ingress, to)}
	if from.networkMode() == "host" && ingress.List != nil {
		checks[2] = api.ConnectionCheck{
			Name: "ingress", Allowed: true, Message: "connections from a node's own network are not filtered",
		}
	}
	return checks
}

// findPath checks that packets can get from one end to the other, and selects their addresses.
func findPath(v *state.View, from, to *end, port manifest.PortRange) api.ConnectionCheck {
	result := func(allowed bool, format string, args ...any) api.ConnectionCheck {
		return api.ConnectionCheck{Allowed: allowed, Message: fmt.Sprintf(format, args...)}
	}
	for _, network := range from.networks {
		if slices.Contains(to.networks, network) {
			from.Party, to.Party = from.task.Party(network), to.task.Party(network)
			return result(true, "both are on network %s", network)
		}
	}
	for _, e := range []*end{from, to} {
		if !e.useOuterAddress(v) {
			return result(false, "they share no network, and %s has no route beyond its own", e.name)
		}
	}
	if to.task.Task == nil || to.networkMode() == "host" {
		return result(true, "%s is outside the task networks", to.name)
	}
	for _, network := range to.networks {
		if n, _ := v.Networks.Get(network); n.Value.Macvlan != nil {
			return result(true, "%s is on the LAN through network %s", to.name, network)
		}
	}
	leadsToPort := func(p manifest.Port) bool { return port.Contains(p.Proto(), p.Target) }
	if slices.ContainsFunc(to.task.Manifest.Ports, leadsToPort) {
		return result(true, "only through the port that %s publishes", to.name)
	}
	return result(false, "they share no network, and %s does not publish %s", to.name, port)
}

func describe(direction string, d endpoints.Decision, owner end) api.ConnectionCheck {
	out := api.ConnectionCheck{Name: direction, Allowed: d.Allows()}
	key := "x-gitops.allow." + direction
	switch {
	case d.List == nil:
		out.Message = fmt.Sprintf("%s has no %s rules", owner.name, direction)
	case out.Allowed:
		out.Rule = fmt.Sprintf("%s[%d]", key, d.Rule)
		out.Message = fmt.Sprintf("%s of %s matches: %s", out.Rule, owner.name, d.List.Rules[d.Rule])
	default:
		out.Rule = key
		out.Message = fmt.Sprintf("no rule in %s of %s matches: %s", key, owner.name, d.List.Rules)
	}
	return out
}

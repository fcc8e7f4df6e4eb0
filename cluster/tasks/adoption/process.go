package adoption

import (
	"cmp"
	"context"
	"maps"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// processLayout describes what a container gets besides its image and mounts.
func processLayout(s *manifest.Service, c *manifest.Container) *api.ProcessLayout {
	out := &api.ProcessLayout{
		Entrypoint: patterns(c.Entrypoint), Command: patterns(c.Command), Env: map[string]string{},
		User: c.User, WorkingDir: c.WorkingDir, Ports: s.Ports, Networks: s.Networks,
	}
	for name, value := range c.Env {
		out.Env[name] = pattern(value)
		if strings.Contains(value, "{{") {
			out.Env[name] = ""
		}
	}
	return out
}

func pattern(text string) string {
	if len(manifest.Placeholders(text)) > 0 {
		return text
	}
	return manifest.Hash(text)
}

func patterns(args *[]string) *[]string {
	if args == nil {
		return nil
	}
	out := make([]string, len(*args))
	for i, arg := range *args {
		out[i] = pattern(arg)
	}
	return &out
}

// networkLayouts returns the stack's networks. One that is in use keeps its subnet, whatever the stack declares.
func networkLayouts(v *state.View, stack *manifest.Stack) map[string]manifest.Network {
	out := map[string]manifest.Network{}
	for _, n := range stack.Networks {
		e, _ := v.Networks.Get(n.Name)
		if node := findSeenUser(v, n.Name, stack); node != "" {
			e.Value = e.Value.On(node)
			n.External, n.Subnet, n.Gateway, n.Macvlan = false, e.Value.Subnet, e.Value.Gateway, e.Value.Macvlan
			n.Subnet6 = cmp.Or(n.Subnet6, subnet6Of(v, e.Value.Stack, n.Name))
		}
		n.Labels = nil
		out[n.Name] = n
	}
	return out
}

// findSeenUser returns the node of another stack's task that a stack can see on a network, or "".
func findSeenUser(v *state.View, network string, stack *manifest.Stack) string {
	isOverlay := v.OverlayNetworks()[network]
	for _, t := range v.Tasks.All() {
		isOtherUser := t.Value.Addrs[network] != "" && t.Value.Stack != stack.Name
		if isOtherUser && manifest.CanSee(stack.Machine(), endpoints.MachineOf(v, &t.Value), isOverlay) {
			return t.Value.Node
		}
	}
	return ""
}

// subnet6Of returns the IPv6 subnet that a deployed stack declares for a network.
func subnet6Of(v *state.View, stack, network string) string {
	if stored, _ := v.Stacks.Get(stack); stored.Value.Applied != nil {
		owner, _ := v.Rendered(stored.Value.Applied.Release)
		for _, n := range owner.Networks {
			if n.Name == network {
				return n.Subnet6
			}
		}
	}
	return ""
}

// nodesUsing returns the nodes on which another stack has a task in a network.
func nodesUsing(v *state.View, network, stack string) map[string]bool {
	nodes := map[string]bool{}
	for _, t := range v.Tasks.All() {
		if t.Value.Addrs[network] != "" && t.Value.Stack != stack {
			nodes[t.Value.Node] = true
		}
	}
	return nodes
}

// describeData lists the host paths that other stacks use on this node, and the stack's data on other nodes.
func describeData(v *state.View, stack string, out *api.Layout) {
	for _, e := range v.Volumes.All() {
		switch vol := e.Value; {
		case vol.Kind == manifest.MountBind && vol.Node == out.Node && vol.Stack != stack:
			out.HostPaths = append(out.HostPaths, vol.Name)
		case vol.Kind != manifest.MountBind && vol.Node != out.Node && vol.Stack == stack:
			out.Elsewhere = append(out.Elsewhere, vol.Name)
		}
	}
}

// releaseSubnets has the node remove the bridges of idle networks now, instead of at the next garbage collection.
// It forgets the finished jobs of the stopped stack, which keep their addresses. It keeps the rollouts, so that a
// version that was rolled back does not run if the stack starts again.
func releaseSubnets(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	return commitInLoop(ctx, r, "released the subnets of "+r.Stack+" for Docker", func() (state.Item, error) {
		v := r.Leader.View()
		if _, err := requireStopped(v, r.Stack); err != nil {
			return nil, err
		}
		var changes state.Item
		for id, task := range v.Tasks.Below(r.Stack + "/") {
			changes = append(changes, state.Delete[state.Task](id, task.Version))
			if report, exists := v.Reports.Get(id); exists {
				changes = append(changes, state.Delete[state.Report](id, report.Version))
			}
		}
		for name, e := range v.Networks.All() {
			if n := e.Value; n.Subnets[r.Node] != "" && !nodesUsing(v, name, r.Stack)[r.Node] {
				n.Subnets = maps.Clone(n.Subnets)
				delete(n.Subnets, r.Node)
				changes = append(changes, state.Put(name, e.Version, n))
			}
		}
		return changes, nil
	})
}

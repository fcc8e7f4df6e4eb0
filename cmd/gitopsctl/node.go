package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func (c *cli) nodeCmd() *cobra.Command {
	drain, pause, resume := api.Operation{Kind: api.OpNodeDrain}, api.Operation{Kind: api.OpNodePause}, api.Operation{Kind: api.OpNodeResume}
	confirm := api.Operation{Kind: api.OpNodeConfirmGone}
	return parent("node", "Nodes: list, show, drain, pause, label or remove them", `List the machines of the cluster, say which of them may run tasks, and take some out. Constraints and
preferences of services (deploy.placement) look at a node's labels, role and platform. A machine comes in with the command of token create.`,
		c.nodeListCmd(), c.nodeShowCmd(),
		c.nodeOperation(&drain, "drain NODE", "Move a node's tasks elsewhere, and let none come", `Have the tasks of a node replaced on nodes that take them, and let none come: before work on the machine.
What can run nowhere else stops until the node is resumed; a slot with data on the node has its data only there.`),
		c.nodeOperation(&pause, "pause NODE", "Let no new task come to a node", `Let no new task come to a node. Those that run there stay, and are healed.`),
		c.nodeOperation(&resume, "resume NODE", "Let tasks come to a node again", `End a drain or a pause. What runs elsewhere stays there.`),
		c.nodeLabelCmd(), c.nodeRemoveCmd(),
		c.nodeOperation(&confirm, "confirm-gone NODE", "Say that a node that is not heard is gone for good", `Have what a node ran replaced elsewhere. When many nodes are not heard at once, a switch or a cable
is the likelier reason, so nothing of theirs is replaced before this is said. Say it of machines that are dead: what runs on one that is only cut off runs twice. Data of its
volumes stay with it, and the slots that need them wait: volume forget.`))
}

func (c *cli) nodeListCmd() *cobra.Command {
	return c.watchable(&cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the nodes, as get nodes does",
		Long: "List the nodes of the cluster.\n\nExit codes: 0 done, 2 error.",
		Args: cobra.NoArgs,
	}, func(ctx context.Context, _ []string) error { return c.get(ctx, getOptions{kind: "nodes"}) })
}

func (c *cli) getNodes(ctx context.Context) error {
	nodes, err := c.daemon().Nodes(ctx)
	if err != nil {
		return err
	}
	t := &table{columns: []string{"NODE", "STATE", "ROLE", "VOTE", "AVAILABILITY", "TASKS", "CPU", "MEMORY", "VERSION"}, wide: []string{"ID", "PLATFORM", "ADDRESS", "ADDRESSES", "LABELS"}}
	for _, n := range nodes {
		takes := cell{n.State(), plain}
		if n.Availability != state.Active {
			takes.style = warn
		}
		t.add(n.ID, text(n.Name), word(n.Presence()), text(string(cmp.Or(n.Role, state.RoleServer))), text(n.Vote), takes, text(fmt.Sprint(len(n.Tasks))), text(reserved(n.ReservedCPU, n.CPU)),
			text(reserved(n.ReservedMemory, n.Memory)), text(n.Version), text(n.ID), text(n.Platform), text(n.Port), text(n.Block), text(labels(n.Labels)))
	}
	return c.print(t, list(nodes))
}

// reserved shows how much of what a node has is reserved by tasks.
func reserved[T fmt.Stringer](by, of T) string { return fmt.Sprintf("%s/%s", by, of) }

func labels(l map[string]string) string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(l)) {
		out = append(out, k+"="+l[k])
	}
	return strings.Join(out, " ")
}

func (c *cli) nodeShowCmd() *cobra.Command {
	return c.watchable(&cobra.Command{
		Use: "show NODE", Aliases: []string{"inspect"}, Short: "Show a node and its tasks",
		Long:              "Show all that is known of a node, and its tasks.\n\nExit codes: 0 done, 2 error.",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
	}, func(ctx context.Context, args []string) error { return c.showNode(ctx, args[0]) })
}

func (c *cli) showNode(ctx context.Context, ref string) error {
	if err := c.only("wide", "name"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	n, err := c.daemon().Node(ctx, ref)
	if err != nil {
		return err
	}
	t := &table{columns: []string{"NODE", n.Name}}
	presence, certificate := n.Presence(), ""
	if n.Gone != nil {
		presence += " since " + c.when(n.Gone.Since)
	}
	if n.Certificate != nil {
		certificate = "ends " + n.Certificate.Ends.UTC().Format(time.RFC3339)
	}
	for _, row := range [][2]string{
		{"id", n.ID}, {"state", presence}, {"role", string(cmp.Or(n.Role, state.RoleServer))}, {"availability", n.State()}, {"platform", n.Platform}, {"version", n.Version},
		{"stuck", n.Stuck}, {"cpu", reserved(n.ReservedCPU, n.CPU) + " reserved"}, {"memory", reserved(n.ReservedMemory, n.Memory) + " reserved"},
		{"addresses", n.Block}, {"hostname", n.Hostname}, {"address", n.Addr}, {"port", n.Port}, {"gossip", n.Gossip}, {"certificate", certificate},
		{"data", n.DataRoot}, {"labels", labels(n.Labels)}, {"engine labels", labels(n.EngineLabels)},
	} {
		if row[1] != "" {
			t.add(n.ID, text(row[0]), text(row[1]))
		}
	}
	t.names = []string{n.ID}
	if c.structured() || c.output == "name" || len(n.Tasks) == 0 {
		return c.print(t, n)
	}
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return err
	}
	var services []reconcile.ServiceStatus
	for _, s := range st.Stacks {
		for _, svc := range s.Services {
			svc.Tasks = slices.DeleteFunc(svc.Tasks, func(t reconcile.TaskStatus) bool { return t.Node != n.ID })
			services = append(services, svc)
		}
	}
	wide := c.output
	c.output = ""
	c.writeTable(t)
	c.output = wide
	fmt.Fprintln(c.out)
	return c.print(taskTable(c, services, true), nil)
}

// nodeOperation makes a command that is one operation on a node.
func (c *cli) nodeOperation(op *api.Operation, use, short, long string) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long + "\n\nExit codes: 0 done, 2 error.",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.only(); err != nil {
				return err
			}
			op.Node = args[0]
			return c.operate(cmd.Context(), *op)
		},
	}
	cmd.Flags().StringVar(&op.Reason, "reason", "", "a `sentence` for the history")
	return cmd
}

func (c *cli) nodeRemoveCmd() *cobra.Command {
	var yes bool
	op := api.Operation{Kind: api.OpNodeRemove}
	cmd := &cobra.Command{
		Use: "rm NODE", Aliases: []string{"remove"}, Short: "Take a node out of the cluster",
		Long: `Take a node out of the cluster, for good: its connections are closed, its certificate is refused, and the keys of gossip and overlay are changed.
What it ran is replaced elsewhere; its containers run on until its agent is stopped. Drain it first. One that has data or still runs tasks is not removed without --force.

Exit codes: 0 done, 2 error.`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.only(); err != nil {
				return err
			}
			op.Node = args[0]
			if !yes {
				if err := c.ask(cmd.Context(), fmt.Sprintf("node %s will be taken out of the cluster for good", op.Node), "--yes"); err != nil {
					return err
				}
			}
			return c.operate(cmd.Context(), op)
		},
	}
	cmd.Flags().BoolVar(&op.Force, "force", false, "although it has data or runs tasks")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	cmd.Flags().StringVar(&op.Reason, "reason", "", "a `sentence` for the history")
	return cmd
}

func (c *cli) nodeLabelCmd() *cobra.Command {
	return &cobra.Command{
		Use: "label NODE NAME=VALUE... NAME-...", Short: "Set labels of a node, or take them away",
		Long: `Set labels of a node; a name with - behind it is taken away. Services choose nodes by them:
deploy.placement.constraints: [node.labels.NAME==VALUE]. Tasks whose constraints a node no longer meets are replaced elsewhere.

Exit codes: 0 done, 2 error.`,
		Example:           "  gitopsctl node label alpha disk=ssd zone=a rack-",
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.only(); err != nil {
				return err
			}
			op := api.Operation{Kind: api.OpNodeLabel, Node: args[0], Labels: map[string]string{}}
			for _, a := range args[1:] {
				name, value, set := strings.Cut(a, "=")
				away, dash := strings.CutSuffix(a, "-")
				switch {
				case set:
					op.Labels[name] = value
				case dash:
					op.Unlabel = append(op.Unlabel, away)
				default:
					return api.Invalidf("%q is no label: write NAME=VALUE to set one, or NAME- to take one away", a)
				}
			}
			return c.operate(cmd.Context(), op)
		},
	}
}

// nodeNames are the names that a person may complete; without a daemon there are none.
func (c *cli) nodeNames(ctx context.Context) (out []string) {
	all, _ := c.daemon().Nodes(ctx)
	for _, n := range all {
		out = append(out, n.Name)
	}
	return out
}

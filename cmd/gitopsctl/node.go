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
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/plain"
)

func (c *cli) nodeCmd() *cobra.Command {
	pause, resume := api.Operation{Kind: api.OpNodePause}, api.Operation{Kind: api.OpNodeResume}
	confirm := api.Operation{Kind: api.OpNodeConfirmGone}
	lead := api.Operation{Kind: api.LeadNode.Kind}
	return parent("node", "Manage the nodes of the cluster",
		`Manage the nodes of the cluster. Placement constraints and preferences (deploy.placement) match
a node's labels, role and platform. To add a node, use token create.`,
		c.nodeListCmd(), c.nodeShowCmd(),
		c.nodeDrainCmd(),
		c.nodeOperation(&pause, "pause NODE", "Stop scheduling new tasks on a node",
			`Stop scheduling new tasks on a node. Its tasks keep running and are restarted if they fail.`,
			"  gitopsctl node pause n3"),
		c.nodeOperation(&resume, "resume NODE", "Resume scheduling on a node",
			`End a drain or pause. Tasks that moved to other nodes stay there.`,
			"  gitopsctl node resume n3"),
		c.nodeOperation(&lead, "lead NODE", "Make a server the leader",
			`Make a voting server the leader, for example because only it has the directory of a local source.
No task restarts. It leads until the next election, such as after its restart.`,
			"  gitopsctl node lead n1"),
		c.nodeLabelCmd(), c.nodeRemoveCmd(),
		c.nodeOperation(&confirm, "confirm-gone NODE", "Confirm that an unreachable node is down",
			`Reschedule the tasks of an unreachable node. When many nodes become unreachable at once, a
network failure is likely, so their tasks are not rescheduled without this confirmation.

Confirm only machines that are really down: the tasks of a partitioned node would run twice.
Tasks with local volumes keep waiting for the node; see volume forget.`,
			"  gitopsctl node confirm-gone n3"))
}

func (c *cli) nodeListCmd() *cobra.Command {
	return c.watchable(&cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List nodes",
		Long: `List the nodes and warn about unreachable and stuck ones. TASKS excludes finished tasks. CPU and
MEMORY show the reserved amount and the capacity.

Exit codes: 0 success, 2 error.`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, _ []string) error { return c.get(ctx, getOptions{kind: "nodes"}) })
}

func (c *cli) getNodes(ctx context.Context) error {
	nodes, err := c.daemon().Nodes(ctx)
	if err != nil {
		return err
	}
	t := &table{columns: []string{"NODE", "STATE", "ROLE", "VOTE", "AVAILABILITY", "TASKS", "CPU", "MEMORY", "VERSION"}, wide: []string{"ID", "PLATFORM", "ADDRESS", "ADDRESSES", "LABELS"}}
	evidence := api.Evidence{Now: c.now(), Nodes: nodes}
	for _, n := range nodes {
		evidence.Conditions = append(evidence.Conditions, n.OverlayFaults...)
		takes := cell{n.State(), report.Plain}
		if n.Availability != state.Active {
			takes.style = report.Warn
		}
		t.add(n.ID, text(n.Name), word(n.Presence()), text(roleName(n.Role, n.Restricted)), text(n.Vote), takes,
			text(fmt.Sprint(len(n.Tasks)-n.FinishedTasks)), text(reserved(n.ReservedCPU, n.CPU)),
			text(reservedMemory(n)), text(n.Version), text(n.ID), text(n.Platform), text(n.Port), text(n.Block),
			text(labels(n.Labels)))
	}
	if !c.structured() {
		c.writeConcerns(api.Concerns(evidence))
	}
	return c.print(t, list(nodes))
}

// reserved shows how much of what a node has is reserved by tasks.
func reserved[T fmt.Stringer](by, of T) string { return fmt.Sprintf("%s/%s", by, of) }

func reservedMemory(n api.NodeInfo) string {
	return plain.Size(int64(n.ReservedMemory)) + "/" + plain.Size(int64(n.Memory))
}

func roleName(role state.Role, restricted bool) string {
	if restricted {
		return "restricted-" + string(role)
	}
	return string(cmp.Or(role, state.RoleServer))
}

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
		Long: `Show the details and tasks of a node, given by name or ID.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl node show n3",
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
		certificate = "expires " + n.Certificate.Ends.UTC().Format(time.RFC3339)
	}
	role := roleName(n.Role, n.Restricted)
	if n.OutsidePool {
		role += ", outside the pool"
	}
	if n.Secondary {
		role += ", joined without --pool"
	}
	for _, row := range [][2]string{
		{"id", n.ID}, {"state", presence}, {"role", role}, {"availability", n.State()},
		{"platform", n.Platform}, {"version", n.Version},
		{"stuck", nodes.StuckMessage(n.Stuck)}, {"cpu", reserved(n.ReservedCPU, n.CPU) + " reserved"},
		{"memory", reservedMemory(n) + " reserved"},
		{"addresses", n.Block}, {"hostname", n.Hostname}, {"address", n.Addr}, {"port", n.Port}, {"gossip", n.Gossip}, {"certificate", certificate},
		{"data", n.DataRoot}, {"labels", labels(n.Labels)}, {"engine labels", labels(n.EngineLabels)},
	} {
		if row[1] != "" {
			t.add(n.ID, text(row[0]), text(row[1]))
		}
	}
	for _, fault := range n.OverlayFaults {
		t.add(n.ID, text("overlay"), cell{report.Reason(fault), report.Bad})
	}
	t.names = []string{n.ID}
	if c.structured() || c.output == "name" || len(n.Tasks) == 0 {
		return c.print(t, n)
	}
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return err
	}
	var services []status.ServiceStatus
	for _, s := range st.Stacks {
		for _, svc := range s.Services {
			svc.Tasks = slices.DeleteFunc(svc.Tasks, func(t status.TaskStatus) bool { return t.Node != n.ID })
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
func (c *cli) nodeOperation(op *api.Operation, use, short, long, example string) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long + "\n\nExit codes: 0 success, 2 error.",
		Example:           example,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
		RunE: c.running(func(ctx context.Context, args []string) error {
			op.Node = args[0]
			return c.operate(ctx, *op)
		}),
	}
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the audit trail")
	return cmd
}

func (c *cli) nodeRemoveCmd() *cobra.Command {
	var yes bool
	op := api.Operation{Kind: api.OpNodeRemove}
	cmd := &cobra.Command{
		Use: "rm NODE", Aliases: []string{"remove"}, Short: "Remove a node from the cluster",
		Long: `Remove a node permanently. Its connections are closed, its certificate is rejected, and the
gossip and overlay keys are rotated. Its tasks are rescheduled, but its containers keep running
until they are stopped on that machine, so drain it first.

A node that holds data or runs tasks is removed only with --force.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl node drain n3 --wait && gitopsctl node rm n3",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
		RunE: c.running(func(ctx context.Context, args []string) error {
			op.Node = args[0]
			if !yes {
				if err := c.confirmNodeRemoval(ctx, op.Node); err != nil {
					return err
				}
			}
			return c.operate(ctx, op)
		}),
	}
	cmd.Flags().BoolVar(&op.Force, "force", false, "remove the node even if it holds data or runs tasks")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the audit trail")
	return cmd
}

// confirmNodeRemoval prompts the user and names the data that the cluster would lose access to.
func (c *cli) confirmNodeRemoval(ctx context.Context, ref string) error {
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	node, err := c.daemon().Node(limited, ref)
	if err != nil {
		return err
	}
	volumes, err := c.daemon().Volumes(limited)
	if err != nil {
		return err
	}
	var data []string
	for _, v := range volumes {
		if v.Node == node.ID {
			data = append(data, v.Name)
		}
	}
	question := fmt.Sprintf("node %s will be permanently removed from the cluster", ref)
	if len(data) > 0 {
		question += "; it holds the data of " + strings.Join(data, ", ")
	}
	return c.ask(ctx, question, "--yes")
}

func (c *cli) nodeLabelCmd() *cobra.Command {
	return &cobra.Command{
		Use: "label NODE NAME=VALUE... NAME-...", Short: "Set or remove node labels",
		Long: `Set node labels with NAME=VALUE, or remove them with NAME-. Services select nodes with
deploy.placement.constraints: [node.labels.NAME==VALUE]. Tasks move if their node no longer
meets their constraints.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl node label n3 disk=ssd zone=a rack-",
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
		RunE: c.running(func(ctx context.Context, args []string) error {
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
					return api.Invalidf("invalid label %q: use NAME=VALUE to set one, or NAME- to remove one", a)
				}
			}
			return c.operate(ctx, op)
		}),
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

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// getOptions say of which kind, and of which stack; an empty one is all.
type getOptions struct{ kind, stack string }

var getKinds = []string{"stacks", "services", "tasks", "sources", "volumes", "nodes", "routes"}

func (c *cli) getCmd() *cobra.Command {
	return c.watchable(&cobra.Command{
		Use:   "get stacks|services|tasks|sources|volumes|nodes|routes [STACK]",
		Short: "List resources of one type",
		Long: `List the resources of one type, for the cluster or for one stack.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl get services shop\n" +
			"  gitopsctl get tasks -o wide",
		Args: cobra.RangeArgs(1, 2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 0 {
				return getKinds, cobra.ShellCompDirectiveNoFileComp
			}
			return c.complete(oneOf(stackNames))(cmd, args[1:], typed)
		},
	}, func(ctx context.Context, args []string) error {
		return c.get(ctx, getOptions{args[0], strings.Join(args[1:], "")})
	})
}

func (c *cli) get(ctx context.Context, o getOptions) error {
	kind, stack := o.kind, o.stack
	if slices.Contains(getKinds, kind+"s") {
		kind += "s"
	}
	if err := c.only("wide", "name"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	switch {
	case kind == "routes":
		return c.getRoutes(ctx, stack)
	case kind == "volumes":
		return c.getVolumes(ctx, stack)
	case kind == "nodes" && stack != "":
		return api.Invalidf("nodes cannot be filtered by stack: `gitopsctl ps %s` shows where its tasks run", stack)
	case kind == "nodes":
		return c.getNodes(ctx)
	}
	if !slices.Contains(getKinds, kind) {
		return api.NotFoundf("resource type", kind, getKinds)
	}
	st, err := c.daemon().Status(ctx, stack)
	if err != nil {
		return err
	}
	var services []status.ServiceStatus
	for _, s := range st.Stacks {
		services = append(services, s.Services...)
	}
	switch kind {
	case "stacks":
		return c.print(stackTable(c, st.Stacks), st.Stacks)
	case "services":
		for i := range services {
			services[i].Tasks = nil // `get tasks` has them
		}
		return c.print(serviceTable(services, true), list(services))
	case "tasks":
		var tasks []status.TaskStatus
		for _, s := range services {
			tasks = append(tasks, s.Tasks...)
		}
		return c.print(taskTable(c, services, true), list(tasks))
	}
	if len(st.Only) > 0 && len(st.Sources) == 0 {
		c.note("sources need cluster-wide access: this access token is limited to %s", strings.Join(st.Only, ", "))
	}
	polls, _ := api.ListPolls.Call(ctx, c.daemon(), struct{}{}) // it needs a leader, and an older one does not say
	return c.print(c.sourceTable(st.Sources, polls), list(st.Sources))
}

// list is never null for a program.
func list[T any](l []T) []T { return append([]T{}, l...) }

func serviceTable(services []status.ServiceStatus, long bool) *table {
	t := &table{columns: []string{"SERVICE", "HEALTH", "TASKS", "UPDATED", "IMAGE", "PORTS"}, wide: []string{"MODE", "STEP", "REVISION", "REASON"}}
	for _, s := range services {
		name := s.Name
		if long {
			name = s.Stack + "/" + s.Name
		}
		mode := string(s.Mode)
		if s.Mode == manifest.Replicated {
			mode = "replicated"
		}
		tasks, updated := fmt.Sprintf("%d/%d", s.Ready, s.Desired), fmt.Sprintf("%d/%d", s.Updated, s.Desired)
		if a := s.Autoscale; a != nil {
			tasks += fmt.Sprintf(" (autoscale %d–%d)", a.Min, a.Max)
		}
		if s.Schedule != nil { // it has none that is always there
			tasks, updated = "", ""
		}
		t.add(s.Stack+"/"+s.Name, text(name), display(s.Display), text(tasks), text(updated),
			text(cmp.Or(s.DisplayImage, s.Image)), text(ports(s.Ports)), text(mode), text(string(s.Step)),
			text(revision(s.Revision)), text(s.Reason.ID))
	}
	return t
}

func ports(ps []manifest.Port) string {
	var out []string
	left := map[manifest.Port]bool{}
	for _, p := range ps {
		left[p] = true
	}
	for _, p := range ps {
		if !left[p] {
			continue
		}
		last := p
		for next := p; left[next]; next.Published, next.Target = next.Published+1, next.Target+1 {
			last, left[next] = next, false
		}
		s := fmt.Sprintf("%d->%d/%s", p.Published, p.Target, p.Proto())
		if last != p {
			s = fmt.Sprintf("%d-%d->%d-%d/%s", p.Published, last.Published, p.Target, last.Target, p.Proto())
		}
		if p.HostIP != "" {
			s = p.HostIP + ":" + s
		}
		out = append(out, s)
	}
	return strings.Join(out, " ")
}

// listed says whether a task is among those that run or should run. Runs of a schedule that are over are not.
func listed(s status.ServiceStatus, t status.TaskStatus) bool {
	return t.Desired != state.DesiredStop && !(s.Schedule != nil && t.Over())
}

// taskTable lists the tasks of services: with all, those too that are being stopped or are gone.
func taskTable(c *cli, services []status.ServiceStatus, all bool) *table {
	t := &table{columns: []string{"TASK", "NODE", "PHASE", "HEALTH", "RESTARTS", "SINCE", "REASON"},
		wide: []string{"DESIRED", "IMAGE", "REVISION"}}
	for _, s := range services {
		for _, k := range s.Tasks {
			if !all && !listed(s, k) {
				continue
			}
			if ended := k.Report.Outage.EndedUnix; ended != 0 && k.Report.Running() { // later reports only end the doubt
				k.Since = time.Unix(ended, 0)
			}
			t.add(k.ID, text(k.ID), text(cmp.Or(k.NodeName, k.Node)), phaseOf(k.Report), word(string(k.Report.Health)),
				text(fmt.Sprint(k.Report.Restarts())), text(c.when(k.Since)), text(taskReason(k.Report)),
				text(string(k.Desired)), text(k.Image), text(revision(k.Revision)))
		}
	}
	return t
}

// phaseOf returns a task's phase, or what keeps it there.
func phaseOf(r state.Report) cell {
	switch {
	case r.Reason.ID == catalog.ImageMissing && !r.Running():
		return cell{"image not found", report.Bad}
	case r.Phase == state.PhaseWaiting && r.Retry && r.Reason.ID != "" && r.Reason.ID == r.Ended.ID:
		return cell{"restarting", report.Bad}
	}
	return word(cmp.Or(string(r.Phase), "pending"))
}

// taskReason returns the ID of a task's problem. A running task that has failed before also has the last cause.
func taskReason(r state.Report) string {
	if r.Running() && r.Failures > 0 && r.Ended.ID != "" {
		return strings.TrimSpace(r.Reason.ID + " (last: " + r.Ended.ID + ")")
	}
	return r.Reason.ID
}

func (c *cli) sourceTable(sources []api.SourceStatus, polls map[string]time.Time) *table {
	t := &table{columns: []string{"SOURCE", "STATE", "FOLLOWS", "ACCEPTED", "SEEN", "STACKS", "NEXT POLL"},
		wide: []string{"URL", "PATH", "INTERVAL", "VERIFY", "POLICY", "REASON"}}
	for _, s := range sources {
		follows := s.Branch
		if tag := s.Tag + s.TagRange; tag != "" {
			follows = "tag " + tag
		}
		why := s.Checks.Reason.ID
		if s.Trouble != nil {
			why = s.Trouble.ID
		} else if len(s.Waiting) > 0 {
			why = s.Waiting[0].ID
		}
		every := "default"
		if s.Interval > 0 {
			every = s.Interval.String()
		}
		policy := ""
		if s.Policy {
			policy = cmp.Or(s.PolicyHash[:min(12, len(s.PolicyHash))], "not yet active")
		}
		t.add(s.Name, text(s.Name), word(s.State), text(cmp.Or(follows, "HEAD")), text(revision(s.Accepted)), text(revision(s.Seen)),
			text(fmt.Sprint(s.Stacks)), text(c.ahead(polls[s.Name])),
			text(s.URL), text(s.Path), text(every), text(cmp.Or(s.Verify, "none")), text(policy), text(why))
	}
	return t
}

func (c *cli) getVolumes(ctx context.Context, stack string) error {
	vols, err := c.daemon().Volumes(ctx)
	if err != nil {
		return err
	}
	if stack != "" {
		vols = slices.DeleteFunc(vols, func(v api.VolumeInfo) bool { return v.Stack != stack })
		if len(vols) == 0 { // that of a stack that was removed may be there still
			if _, err := c.daemon().Status(ctx, stack); err != nil {
				return err
			}
		}
	}
	t := &table{columns: []string{"VOLUME", "KIND", "STACK", "NODE", "USED"}, wide: []string{"PATH", "SERVICE", "SINCE"}}
	for _, v := range vols {
		used := cell{text: "yes"}
		if v.Orphan {
			used = cell{"no", report.Warn}
		}
		if v.Copy != "" {
			used = cell{used.text + " (" + string(v.Copy) + ")", report.Warn}
		}
		if v.Removing != nil {
			used.text = "removing"
		}
		kind := v.Kind
		if kind == manifest.MountContent { // what was seeded is data from then on
			kind = manifest.MountData
		}
		if v.PerTask {
			kind = "per-task"
		}
		t.add(v.Key, text(v.Name), text(string(kind)), text(v.Stack), text(cmp.Or(v.NodeName, v.Node)), used, text(v.Path), text(v.Service), text(c.when(v.Since)))
	}
	return c.print(t, list(vols))
}

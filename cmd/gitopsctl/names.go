package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file resolves the names that Docker's commands take: a service or a container_name, without its stack.

const bareNameHelp = `

The name of a service or its container_name is enough if only one stack has it. A stack's name wins.`

// fullName returns STACK/SERVICE for the bare name of a service or container, and prints it. Other names are returned
// unchanged, so that the command reports what is wrong with them. With needsService, the name of a stack selects that
// stack's service or container of the same name.
func (c *cli) fullName(ctx context.Context, name string, needsService bool) (string, error) {
	if name == "" || strings.Contains(name, "/") {
		return name, nil
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	st, _ := c.statusOfTarget(ctx, name) // the command's own request reports an error
	isSearched := func(s *status.StackStatus) bool { return !api.IsPreviewSource(s.Source) }
	switch {
	case slices.Contains(stackNames(st), name):
		isSearched = func(s *status.StackStatus) bool { return needsService && s.Name == name }
	case st.NoQuorum:
		self, _ := c.daemon().Ping(ctx)
		isSearched = func(s *status.StackStatus) bool { return isListedFor(s, self.Node) }
	}
	var found []string
	for i := range st.Stacks {
		if s := &st.Stacks[i]; isSearched(s) {
			found = append(found, servicesCalled(s, name)...)
		}
	}
	switch len(found) {
	case 0:
		return name, nil
	case 1:
		c.note("%s is %s", name, found[0])
		return found[0], nil
	}
	return "", fmt.Errorf("several services are called %s; specify one of %s", name, strings.Join(found, ", "))
}

// statusOfTarget returns the status of the stack in STACK[/...]. If there is no such stack, it returns that of all,
// which have the bare names and the suggestions.
func (c *cli) statusOfTarget(ctx context.Context, target string) (api.Status, error) {
	stack, _, _ := strings.Cut(target, "/")
	st, err := c.daemon().Status(ctx, stack)
	if _, isRefused := errors.AsType[*api.Error](err); isRefused && stack != "" {
		return c.daemon().Status(ctx, "")
	}
	return st, err
}

// servicesCalled returns the keys of a stack's services that have a name, or a container of that name.
func servicesCalled(s *status.StackStatus, name string) (keys []string) {
	for _, svc := range s.Services {
		for _, service := range slices.Concat([]string{svc.Name}, svc.Joined) {
			isOnlyReplica := name == s.Name+"-"+service+"-1" && svc.Desired <= 1 // as Compose names it
			if service == name || service == svc.ContainerNames[name] || isOnlyReplica {
				keys = append(keys, state.ServiceKey(s.Name, service))
			}
		}
	}
	return keys
}

// isListedFor reports whether a stack is listed for the node with an ID. Only such a stack can be operated without a leader.
func isListedFor(s *status.StackStatus, node string) bool {
	return s.Node != "" && slices.ContainsFunc(s.Services, func(svc status.ServiceStatus) bool {
		return slices.ContainsFunc(svc.Tasks, func(t status.TaskStatus) bool { return t.Node == node })
	})
}

// withBareNames lets a command whose argument is STACK[/SERVICE] take a bare name.
func (c *cli) withBareNames(cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if isNew, _ := cmd.Flags().GetBool("new"); !isNew { // stop --new names a stack that does not exist yet
			args[0], err = c.fullName(cmd.Context(), args[0], false)
		}
		if err != nil {
			return err
		}
		return run(cmd, args)
	}
	return cmd
}

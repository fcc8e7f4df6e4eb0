package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// taskHelp tells how a task is named on the command line.
const taskHelp = `TASK is shop/web.1.3 (slot 1, generation 3), shop/web.1 (the current task of slot 1) or
shop/web (the first running task). For Kubernetes workloads it may be a pod, such as shop/db-0.`

// findTask finds the task that a person means.
func (c *cli) findTask(ctx context.Context, name string) (status.TaskStatus, error) {
	task, _, err := c.findContainer(ctx, name, "")
	return task, err
}

// findContainer is findTask that also returns the container that is wanted, or else the joined service that the name is
// that of.
func (c *cli) findContainer(ctx context.Context, name, wanted string) (task status.TaskStatus, container string, err error) {
	st, err := c.statusOfTarget(ctx, name)
	if err != nil {
		return task, "", err
	}
	if name, err = resolvePod(st, name); err != nil {
		return task, "", err
	}
	name, container = resolveJoined(st.Stacks, name)
	if task, err = selectTask(st, name); err == nil && wanted != "" {
		container, err = resolveContainer(st, task.Stack, task.Service, wanted)
	}
	return task, container, err
}

// resolveJoined replaces a joined service in STACK/SERVICE[.SLOT[.GENERATION]] with the service that it runs in. It
// also returns the joined service, or "" if the target names none.
func resolveJoined(stacks []status.StackStatus, target string) (resolved, container string) {
	resolved = target
	for _, s := range stacks {
		for _, svc := range s.Services {
			if target == s.Name+"/"+svc.Name {
				return target, ""
			}
			for _, joined := range svc.Joined {
				rest, ok := strings.CutPrefix(target, s.Name+"/"+joined)
				if ok && taskSuffix.MatchString(rest) && len(joined) > len(container) {
					resolved, container = s.Name+"/"+svc.Name+rest, joined
				}
			}
		}
	}
	return resolved, container
}

var taskSuffix = regexp.MustCompile(`^(\.\d+){0,2}$`)

func selectTask(st api.Status, name string) (status.TaskStatus, error) {
	var best status.TaskStatus
	found := false
	var known []string
	for _, t := range allTasks(st) {
		known = append(known, namesOf(t)...)
		slot := fmt.Sprintf("%s/%s.%d", t.Stack, t.Service, t.Slot)
		switch {
		case t.ID == name:
			return t, nil
		case name != slot && name != t.Key():
			continue
		case !found || better(t, best):
			best, found = t, true
		}
	}
	services := serviceNames(st)
	stack, _, deep := strings.Cut(name, "/")
	switch {
	case found:
		return best, nil
	case !slices.Contains(services, name):
		return best, api.NotFoundf("task", name, append(known, services...))
	case deep:
		return best, fmt.Errorf("%s has no tasks: see `gitopsctl status %s`", name, stack)
	}
	return best, fmt.Errorf("%s is a stack: specify a service or task, as listed by `gitopsctl get tasks %s`",
		stack, stack)
}

func namesOf(t status.TaskStatus) []string {
	if t.Pod == "" {
		return []string{t.ID}
	}
	return []string{t.ID, t.Stack + "/" + t.Pod}
}

// better says whether a task is the one that is meant, rather than another of its slot or service: one that runs, else the newest.
func better(t, than status.TaskStatus) bool {
	if t.Report.Running() != than.Report.Running() {
		return t.Report.Running()
	}
	return t.Slot == than.Slot && t.Gen > than.Gen
}

func allTasks(st api.Status) []status.TaskStatus {
	var out []status.TaskStatus
	for _, s := range st.Stacks {
		for _, svc := range s.Services {
			out = append(out, svc.Tasks...)
		}
	}
	return out
}

// logTarget reads what logs are of: STACK, STACK/SERVICE or a task. one says that it is a single task.
func logTarget(st api.Status, name string, q *api.LogQuery) (one bool, err error) {
	if name, err = resolvePod(st, name); err != nil {
		return false, err
	}
	name, q.Container = resolveJoined(st.Stacks, name)
	stack, rest, deep := strings.Cut(name, "/")
	q.Stack = stack
	for _, s := range st.Stacks {
		if s.Name != stack {
			continue
		}
		if !deep {
			return false, nil
		}
		for _, svc := range s.Services {
			if svc.Name == rest {
				q.Service = rest
				return false, nil
			}
		}
	}
	newest := state.Task{}
	var known []string
	for _, t := range allTasks(st) {
		known = append(known, namesOf(t)...)
		if t.ID == name || fmt.Sprintf("%s/%s.%d", t.Stack, t.Service, t.Slot) == name && t.Gen > newest.Gen {
			newest = t.Task
		}
	}
	if newest.ID == "" && state.IsTaskID(name) { // its log may be there still
		q.Task = name
		return true, nil
	}
	if newest.ID == "" {
		if !deep {
			return false, api.NotFoundf("stack", name, stackNames(st))
		}
		return false, api.NotFoundf("service or task", name, append(serviceNames(st), known...))
	}
	q.Service, q.Task = newest.Service, newest.ID
	return true, nil
}

package endpoints

import (
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps connections from a task that does not listen yet, while another replica does.

// SocketName returns a port as [state.Sockets] lists it.
func SocketName(port uint16, protocol string) string { return strconv.Itoa(int(port)) + "/" + protocol }

// OpenPorts returns the ports on which the task is known to listen.
func (t Task) OpenPorts() []string {
	if t.sockets == nil {
		return nil
	}
	return t.sockets.Open
}

// mayListen reports whether a port of the task is open, or unknown.
func (t Task) mayListen(port string) bool {
	return t.sockets == nil || slices.Contains(t.sockets.Open, port)
}

// IsKnownToLack reports whether the task runs, and does not listen on a port.
func (t Task) IsKnownToLack(port string) bool { return !t.mayListen(port) }

// Listening returns those of the tasks that listen on a port, or else on any, or else all. portOf may be nil.
func Listening(tasks []Task, portOf func(Task) string) []Task {
	tasks = prefer(tasks, func(t Task) bool { return !t.listensNowhere })
	if portOf == nil {
		return tasks
	}
	return prefer(tasks, func(t Task) bool { return t.mayListen(portOf(t)) })
}

// prefer filters the tasks, unless that leaves none.
func prefer(tasks []Task, isBetter func(Task) bool) []Task {
	if len(tasks) < 2 || !slices.ContainsFunc(tasks, isBetter) {
		return tasks
	}
	return Filter(tasks, isBetter)
}

// IsOpenEarly reports whether a port leads to a task before it is ready.
func (s Service) IsOpenEarly(t Task, port string) bool {
	return t.isCandidate && !t.avoided && slices.Contains(s.Early.Open, port) && slices.Contains(t.OpenPorts(), port)
}

// portGroup is a set of published ports that lead to the same tasks.
type portGroup struct {
	ports    []manifest.Port
	protocol string            // of the first one
	sockets  map[string]string // to which that leads, by task ID
}

func (g portGroup) socketOf(t Task) string { return g.sockets[t.ID] }

// groupPorts splits ports by the tasks that may get their traffic. Outside a replacement, there is one group.
func (s Service) groupPorts(tasks []Task, ports []manifest.Port) (groups []portGroup) {
	differs := func(t Task) bool { return t.keeps != "" || !slices.Equal(t.OpenPorts(), tasks[0].OpenPorts()) }
	if len(ports) == 0 {
		return nil
	} else if len(s.Early.Open) == 0 && !slices.ContainsFunc(tasks, differs) {
		return []portGroup{{ports: ports}}
	}
	targets := make([][]manifest.Port, len(tasks))
	for i, t := range tasks {
		targets[i] = s.portsOn(t, ports)
	}
	indexOf := map[string]int{}
	for at, p := range ports {
		group := portGroup{protocol: p.Proto(), sockets: map[string]string{}}
		likeness := []byte(group.protocol)
		for i, t := range tasks {
			socket := SocketName(targets[i][at].Target, group.protocol)
			group.sockets[t.ID] = socket
			likeness = strconv.AppendBool(strconv.AppendBool(likeness, t.mayListen(socket)), s.IsOpenEarly(t, socket))
		}
		index, isKnown := indexOf[string(likeness)]
		if !isKnown {
			index = len(groups)
			indexOf[string(likeness)] = index
			groups = append(groups, group)
		}
		groups[index].ports = append(groups[index].ports, p)
	}
	return groups
}

// setSockets records what a task's report says about its ports.
func (t *Task) setSockets(r *state.Report) {
	t.sockets = r.Sockets
	t.listensNowhere = r.Sockets != nil && len(r.Sockets.Open) == 0
}

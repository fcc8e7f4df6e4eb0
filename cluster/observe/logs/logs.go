// Package logs reads task logs from all nodes and merges them into one stream.
package logs

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Directories locates the logs stored on this node.
type Directories interface {
	// Logged lists the tasks of a stack that have logs, including removed tasks.
	Logged(stack string) []string
	// LogDir returns the log directory of a container, or of the task if container is empty.
	LogDir(task, container string) string
	// Mask hides the secrets of a service in its output.
	Mask(spec *manifest.Service, text string) (string, error)
}

// Config holds the dependencies of a [Reader].
type Config struct {
	ID    string
	Peers peer.Set
	Local Directories
}

// Reader serves log queries. It is safe for concurrent use.
type Reader struct {
	control.State
	cfg Config
}

// New returns the log reader of a node.
func New(s control.State, cfg Config) *Reader { return &Reader{State: s, cfg: cfg} }

// Logs calls line for each matching line, in time order unless the query follows. With Previous it
// reads each slot's previous attempt, or else its previous task.
func (rd *Reader) Logs(ctx context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	v := rd.View()
	_, exists := v.Tasks.Get(q.Task)
	q.Follow = q.Follow && !q.Failure && !q.Masked && q.Until.IsZero()
	if q.Task == "" {
		if err := checkTarget(v, q); err != nil {
			return err
		}
	}
	canGrow := !q.Previous && (exists || q.Task == "" || isOfExec(q.Task) && len(rd.logDirs(v, q)) > 0)
	if q.Follow && canGrow {
		return rd.followTasks(ctx, q, line)
	}
	if q.Tail == 0 && !q.Follow {
		return nil
	}
	if node := unreachableHolder(v, q); node != "" && !q.Since.IsZero() {
		return fmt.Errorf("node %s is unreachable, and has the log; try again when it is back", node)
	}
	waits := q.Follow
	q.Follow = false // no more output is expected
	dirs, others := rd.logDirs(v, q), rd.peersFor(ctx, v, q)
	if len(dirs)+len(others) == 0 {
		dirs, others = rd.retainedLogs(ctx, v, q)
		dirs = selectContainer(dirs, q.Container)
	}
	dirs = append(dirs, rd.earlierLogs(ctx, v, q, dirs)...)
	former := rd.formerPeers(ctx, v, q, others)
	var err error
	switch {
	case len(dirs)+len(others)+len(former) > 0:
		err = rd.readMerged(ctx, dirs, others, former, q, line)
	case q.Task != "":
		q.Follow = waits && isOfExec(q.Task)
		err = rd.readRemovedTask(ctx, v, q, line)
	default:
		none := api.NotFoundf("log", q.Service, nil)
		none.Message = strings.TrimSuffix(q.Stack+"/"+q.Service, "/") +
			" has no logs: no task has run on a reachable node, or logging is disabled (`logging: {driver: none}`)"
		if q.Previous {
			none.Message = strings.TrimSuffix(q.Stack+"/"+q.Service, "/") + " has no log of an earlier start; omit --previous"
		}
		return none
	}
	if err == nil && waits { // the client ends a following query
		<-ctx.Done()
	}
	return err
}

// unreachableHolder returns the name of an unreachable node if all tasks of a query are on such nodes, or else "".
func unreachableHolder(v *state.View, q api.LogQuery) (name string) {
	for id, t := range v.Tasks.Below(q.Stack + "/") {
		isOther := q.Task != "" && id != q.Task || q.Service != "" && t.Value.Service != q.Service
		if isOther || t.Value.Node == "" {
			continue
		}
		node, _ := v.Nodes.Get(t.Value.Node)
		if node.Value.Gone == nil {
			return ""
		}
		name = node.Value.Name
	}
	return name
}

// isOfExec reports whether a name is from [api.ExecRequest.LogID]. Such a log grows without a task.
var isOfExec = regexp.MustCompile(`/exec-[0-9a-f]{8}\.1\.1$`).MatchString

// checkTarget returns a NotFound error if the stack or service of a query does not exist.
func checkTarget(v *state.View, q api.LogQuery) error {
	if _, ok := v.Stacks.Get(q.Stack); !ok {
		return api.NotFoundf("stack", q.Stack, v.Stacks.Keys())
	}
	var known []string
	for key := range v.Services.Below(q.Stack + "/") {
		known = append(known, key[len(q.Stack)+1:])
	}
	if q.Service != "" && !slices.Contains(known, q.Service) {
		return api.NotFoundf("service", q.Service, known)
	}
	return nil
}

// peersFor returns the other nodes that have tasks matching a query.
func (rd *Reader) peersFor(ctx context.Context, v *state.View, q api.LogQuery) []string {
	return rd.cfg.Peers.WithTasks(ctx, v, func(t state.Task) bool {
		if q.Task != "" {
			return t.ID == q.Task
		}
		return t.Stack == q.Stack && (q.Service == "" || t.Service == q.Service)
	})
}

// readPeer streams logs from another node.
func (rd *Reader) readPeer(ctx context.Context, id string, q api.LogQuery, line func(api.LogLine) error) error {
	c, err := rd.cfg.Peers.Client(id)
	if err != nil {
		return err
	}
	return c.Logs(ctx, q, line)
}

var errElsewhere = errors.New("another node has this log")

// readRemovedTask reads the retained log of a removed task. Its node is no longer recorded, so all
// nodes are queried.
func (rd *Reader) readRemovedTask(
	ctx context.Context, v *state.View, q api.LogQuery, line func(api.LogLine) error,
) error {
	missing := error(api.NotFoundf("task", q.Task, v.Tasks.Keys()))
	if !rd.cfg.Peers.CanForward(ctx) {
		return missing
	}
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	var has atomic.Pointer[string] // the first node to respond; others are ignored
	claim := func(id string) bool { return has.CompareAndSwap(nil, &id) || *has.Load() == id }
	type answer struct {
		node string
		err  error
	}
	answers, asked := make(chan answer, v.Nodes.Len()), 0
	for id, e := range v.Nodes.All() {
		if id == rd.cfg.ID || e.Value.Gone != nil {
			continue
		}
		asked++
		asking.Go(func() {
			err := rd.readPeer(ctx, id, q, func(l api.LogLine) error {
				if !claim(id) {
					return errElsewhere
				}
				return line(l)
			})
			answers <- answer{id, err}
		})
	}
	for range asked {
		a := <-answers
		owner := has.Load()
		switch {
		case owner != nil && *owner == a.node, a.err == nil && claim(a.node):
			return a.err
		case a.err != nil && api.KindOf(a.err) != api.NotFound: // this node may have the log
			missing = a.err
		}
	}
	return missing
}

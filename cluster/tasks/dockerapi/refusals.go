package dockerapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	maxRefusals = 100 // per node
	// refusalInterval limits how often one task's refusals are replicated.
	refusalInterval = time.Minute
)

// refusal is the latest refused call of a task.
type refusal struct {
	Task    string              `json:"task"`
	Grant   policy.DockerAccess `json:"grant,omitempty"`
	Message string              `json:"message"`
}

// refusals has one record per node.
const refusals state.Records[[]refusal] = "docker-refusals"

// unservedCalls has the first such call of each task, in one record per node.
const unservedCalls state.Records[[]refusal] = "docker-unserved"

func init() {
	state.Declare(refusals)
	state.Declare(unservedCalls)
}

func (r refusal) isCurrent(v *state.View) bool {
	return v.Tasks.Ref(r.Task) != nil && grantOf(v, r.Task) == r.Grant
}

// noteRefusal replicates a refusal, because many programs only log it and appear healthy. It keeps the grant
// of the view that refused the call, so that a grant which has arrived since then hides it.
func (c *client) noteRefusal(req *http.Request, refusedIn *state.View, cause error) {
	// The path is the caller's text, so only a known last element is shown.
	action := req.URL.Path[strings.LastIndex(req.URL.Path, "/")+1:]
	if !slices.Contains(strings.Fields("create start stop restart kill exec logs pause update archive top prune"), action) {
		action = "write"
	}
	message := fmt.Sprintf("%s call of %s was refused: %v", action, c.task, cause)
	c.record(refusals, refusal{c.task, grantOf(refusedIn, c.task), message})
}

// unserved fails a call that the API does not have, and notes it.
func (r *request) unserved() error {
	// The path is the caller's text, so only a known first element is shown.
	first, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	place := "an unknown path"
	if slices.Contains(strings.Fields("volumes system plugins distribution images services tasks configs secrets"), first) {
		place = "/" + first
	}
	if r.URL.Path != "/" { // health checks request it
		message := fmt.Sprintf("call of %s under %s is not served, so the program may lack a feature", r.client.task, place)
		r.client.record(unservedCalls, refusal{r.client.task, grantOf(r.view, r.client.task), message})
	}
	return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("gitopsd's Docker API has no %.100q", r.URL.Path)}
}

// record replicates a call of the client's task. Only a refusal replaces an earlier one.
func (c *client) record(kind state.Records[[]refusal], latest refusal) {
	v := c.View()
	if c.task == "" {
		return
	}
	c.refusalMu.Lock()
	defer c.refusalMu.Unlock()
	stored, _ := kind.OnNode(c.ID).Get(c.View(), "")
	list := slices.DeleteFunc(slices.Clone(stored.Value), func(r refusal) bool { return !r.isCurrent(v) })
	isOwn := func(r refusal) bool { return r.Task == c.task }
	mayReplace := kind == refusals && time.Since(c.refused) >= refusalInterval
	if slices.Contains(list, latest) || (slices.ContainsFunc(list, isOwn) && !mayReplace) {
		return
	}
	c.refused, list = time.Now(), append(slices.DeleteFunc(list, isOwn), latest)
	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(c.lifetime, timeout)
	defer cancel()
	change := kind.OnNode(c.ID).Set("", list[max(0, len(list)-maxRefusals):])
	if _, err := c.Propose(ctx, state.Command{Actor: "node/" + c.ID, Items: []state.Item{{change}}}); err != nil {
		c.Logger.Warn("failed to report a refused Docker API call", "task", c.task, "err", err)
	}
}

func (s *server) notices(v *state.View) []api.Notice {
	return slices.Concat(s.lostSockets(v),
		noticesOf(v, refusals, catalog.DockerRefused, api.SeverityWarning), noticesOf(v, unservedCalls, catalog.DockerUnserved, api.SeverityInfo))
}

func noticesOf(v *state.View, kind state.Records[[]refusal], reason string, severity api.Severity) (notices []api.Notice) {
	for node := range v.Nodes.All() {
		stored, _ := kind.OnNode(node).Get(v, "")
		for _, r := range stored.Value {
			if task := v.Tasks.Ref(r.Task); r.isCurrent(v) && task.Value.Node == node {
				notices = append(notices, api.Notice{
					Stack: task.Value.Stack, Severity: severity,
					Reason: state.Reason{ID: reason, Message: "a Docker API " + r.Message},
				})
			}
		}
	}
	return notices
}

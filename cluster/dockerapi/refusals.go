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
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ReasonRefused is given for a task whose Docker API call was refused.
const ReasonRefused = "docker.refused"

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

func init() { state.Declare(refusals) }

func (r refusal) isCurrent(v *state.View) bool {
	return v.Tasks.Ref(r.Task) != nil && grantOf(v, r.Task) == r.Grant
}

// noteRefusal replicates a refusal, because many programs only log it and appear healthy. It keeps the grant
// of the view that refused the call, so that a grant which has arrived since then hides it.
func (c *client) noteRefusal(req *http.Request, refusedIn *state.View, cause error) {
	v := c.View()
	if c.task == "" || v.Format < state.RecordsFormat {
		return
	}
	// The path is the caller's text, so only a known last element is shown.
	action := req.URL.Path[strings.LastIndex(req.URL.Path, "/")+1:]
	if !slices.Contains(strings.Fields("create start stop restart kill exec logs pause update archive top prune"), action) {
		action = "write"
	}
	message := fmt.Sprintf("%s call of %s was refused: %v", action, c.task, cause)
	latest := refusal{c.task, grantOf(refusedIn, c.task), message}
	c.refusalMu.Lock()
	defer c.refusalMu.Unlock()
	stored, _ := refusals.OnNode(c.ID).Get(c.View(), "")
	list := slices.DeleteFunc(slices.Clone(stored.Value), func(r refusal) bool { return !r.isCurrent(v) })
	isOwn := func(r refusal) bool { return r.Task == c.task }
	if slices.Contains(list, latest) || (slices.ContainsFunc(list, isOwn) && time.Since(c.refused) < refusalInterval) {
		return
	}
	c.refused, list = time.Now(), append(slices.DeleteFunc(list, isOwn), latest)
	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(c.lifetime, timeout)
	defer cancel()
	change := refusals.OnNode(c.ID).Set("", list[max(0, len(list)-maxRefusals):])
	if _, err := c.Propose(ctx, state.Command{Actor: "node/" + c.ID, Items: []state.Item{{change}}}); err != nil {
		c.Logger.Warn("failed to report a refused Docker API call", "task", c.task, "err", err)
	}
}

func (s *server) notices(v *state.View) []api.Notice {
	notices := s.lostSockets(v)
	for node := range v.Nodes.All() {
		stored, _ := refusals.OnNode(node).Get(v, "")
		for _, r := range stored.Value {
			if task := v.Tasks.Ref(r.Task); r.isCurrent(v) && task.Value.Node == node {
				notices = append(notices, api.Notice{
					Stack: task.Value.Stack, Severity: api.SeverityWarning,
					Reason: state.Reason{ID: ReasonRefused, Message: "a Docker API " + r.Message},
				})
			}
		}
	}
	return notices
}

package dockerapi

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// maxDrain covers the 15 seconds between the polls of Traefik's Swarm provider, and an agent restart.
	maxDrain = 30 * time.Second
	// applyDelay covers the two seconds for which Traefik holds back a new configuration.
	applyDelay = 3 * time.Second
	// reconnectTime is how long after an agent restart a client may still have outdated routes.
	reconnectTime = 20 * time.Second
)

func isRunningClient(v *state.View, t *state.Task) bool {
	spec, report := v.Specs.Ref(t.Spec), v.Reports.Ref(t.ID)
	return spec != nil && report != nil && report.Value.Running() && spec.Value.Service.UsesDockerAPI()
}

// possibleProxies returns the running API clients that may route to a task.
func possibleProxies(v *state.View, id string) (proxies []*state.Task) {
	target, _ := v.Tasks.Get(id)
	spec, _ := v.Specs.Get(target.Value.Spec)
	isLabeled := hasTraefikLabels(spec.Value.Service.Labels)
	for i := range spec.Value.Service.Containers {
		isLabeled = isLabeled || hasTraefikLabels(spec.Value.Service.Containers[i].Labels)
	}
	for other, e := range v.Tasks.All() {
		if other == id || !isRunningClient(v, &e.Value) {
			continue
		}
		if proxy := scopeOf(v, other); proxy.source != sourceOfTask(v, id) || !proxy.canSee(v, &target.Value) {
			continue
		}
		sharesNetwork := slices.ContainsFunc(state.Keys(e.Value.Addrs), func(network string) bool {
			return target.Value.Addrs[network] != ""
		})
		if node, _ := v.Nodes.Get(e.Value.Node); node.Value.Gone == nil && (isLabeled || sharesNetwork) {
			proxies = append(proxies, &v.Tasks.Ref(other).Value)
		}
	}
	return proxies
}

func hasTraefikLabels(labels map[string]string) bool {
	return slices.ContainsFunc(state.Keys(labels), func(key string) bool { return strings.HasPrefix(key, "traefik.") })
}

// Drain implements taskrun.DockerAPI. It returns at once if no other task could take the traffic.
func (s *server) Drain(ctx context.Context, id string) {
	v := s.View()
	t, _ := v.Tasks.Get(id)
	service := endpoints.Find(v, endpoints.Observer{}, t.Value.Key())
	if len(endpoints.Ready(service.Tasks)) == 0 || service.Manifest.Job() {
		return
	}
	nodes := map[string]bool{}
	for _, proxy := range possibleProxies(v, id) {
		nodes[proxy.Node] = true
	}
	ctx, cancel := context.WithTimeout(ctx, maxDrain)
	defer cancel()
	local := func(ctx context.Context, _ api.TaskQuery) (struct{}, error) {
		return struct{}{}, s.awaitProxies(ctx, id)
	}
	var group sync.WaitGroup
	for node := range nodes {
		group.Go(func() {
			poll(ctx, func() bool {
				_, err := peer.Call(ctx, s.Peers.Node(node), api.AwaitProxyDrain.Call, api.TaskQuery{Task: id}, local)
				return !errors.Is(err, api.ErrUnreachable) && !errors.Is(err, api.ErrGone) &&
					api.KindOf(err) != api.Unknown
			})
		})
	}
	group.Wait()
}

func (s *server) serveDrain(ctx context.Context, _ api.Reader, q api.TaskQuery) (struct{}, error) {
	ctx, cancel := context.WithTimeout(ctx, maxDrain)
	defer cancel()
	return struct{}{}, s.awaitProxies(ctx, q.Task)
}

// awaitProxies waits until every Traefik on this node has read and applied a list without the task.
func (s *server) awaitProxies(ctx context.Context, id string) error {
	hasTraefik := false
	for _, proxy := range possibleProxies(s.View(), id) {
		if proxy.Node != s.ID {
			continue
		}
		poll(ctx, func() bool {
			stored, _ := s.clients.Load(proxy.ID)
			c, isServed := stored.(*client)
			hasTraefik = hasTraefik || (isServed && c.isTraefik.Load())
			return !isRunningClient(s.View(), proxy) || (isServed && !c.mayRouteTo(id))
		})
	}
	if hasTraefik {
		ctxtime.Sleep(ctx, applyDelay)
	}
	if ctx.Err() != nil {
		return api.Unknownf("a proxy may still route to task %s", id)
	}
	return nil
}

func (c *client) mayRouteTo(id string) bool {
	if c.isKnown.Load() && !c.isTraefik.Load() {
		return false
	}
	task, _ := c.View().Tasks.Get(id)
	spec, _ := c.View().Specs.Get(task.Value.Spec)
	lists := []*listing{c.containerList.Load()}
	if hasTraefikLabels(spec.Value.Service.Labels) {
		lists = append(lists, c.serviceList.Load())
	}
	return slices.ContainsFunc(lists, func(list *listing) bool {
		if list == nil {
			return time.Since(c.resumed) < reconnectTime
		}
		return list.showsReady(id)
	})
}

func (s *snapshot) showsReady(id string) bool {
	return slices.ContainsFunc(s.tasks, func(t *task) bool { return t.ID == id && t.isReady })
}

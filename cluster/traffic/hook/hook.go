// Package hook reports the floating addresses, the ready nodes and the need for machines to one webhook or command.
//
// A message describes the whole desired state. The leader logs it with a sequence number before it sends it, and
// retries until it is accepted or superseded. So a new leader repeats at most the latest message.
package hook

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/cmdline"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/traffic/address"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	definitions state.Records[definition] = state.HookKind
	deliveries  state.Records[delivery]   = "hook-delivery"

	singleton  = "current"
	secretName = ".hook/credentials"
	maxError   = 600

	callTimeout   = 30 * time.Second
	minRetry      = time.Second
	maxRetry      = time.Minute
	checkInterval = time.Second // of the capacity
)

func init() { state.Declare(definitions, deliveries) }

type definition struct {
	api.HookSettings
	Host string `json:"host,omitempty"`
}

// delivery is the latest message with the result of its latest attempt.
type delivery struct {
	Message    api.HookMessage `json:"message"`
	Definition uint64          `json:"definition"` // version of the hook that the message is for
	Delivered  bool            `json:"delivered,omitzero"`
	LastSent   time.Time       `json:"lastSent,omitzero"`
	Error      string          `json:"error,omitempty"`
}

type service struct {
	feature.Host
	command Command
	post    Poster
}

// Poster makes one attempt to send signed JSON to a webhook.
type Poster func(ctx context.Context, to api.NotifyCredentials, body []byte) error

// New returns the feature. It is idle until a hook is set.
func New(host feature.Host, command Command, post Poster) feature.Feature {
	s := service{host, command, post}
	return feature.Feature{
		Controllers: []control.Controller{control.OnLeader("hook", s.run)},
		Operations:  []feature.Operation{feature.On(api.HookSet, s.set), feature.On(api.HookRemove, remove)},
		Routes:      []api.Route{api.HookShow.Handle(s.show)},
		Notices:     s.notices,
	}
}

// State reports whether a hook is set, and whether it has accepted the current addresses and ready nodes.
func State(v *state.View) (isSet, isCurrent bool) {
	if _, isSet = definitions.Get(v, singleton); !isSet {
		return false, false
	}
	last, _ := deliveries.Get(v, singleton)
	last.Value.Message.Capacity = nil
	return true, last.Value.Delivered && isSameState(last.Value.Message, describe(v))
}

func isSameState(a, b api.HookMessage) bool {
	a.Sequence = b.Sequence
	return slices.Equal(manifest.Canonical(a), manifest.Canonical(b))
}

func describeNode(v *state.View, id string) api.HookNode {
	e, _ := v.Nodes.Get(id)
	return api.HookNode{ID: id, Name: e.Value.Name, Address: e.Value.Addr, Labels: e.Value.Labels}
}

// describe returns the message for a view, without its sequence number and capacity.
func describe(v *state.View) api.HookMessage {
	cluster, _ := v.Clusters.Get("cluster")
	m := api.HookMessage{Cluster: cluster.Value.ID, Addresses: []api.HookAddress{}, ReadyNodes: []api.HookNode{}}
	holders := address.Holders(v)
	for _, addr := range state.Keys(holders) {
		m.Addresses = append(m.Addresses, api.HookAddress{Address: addr, Node: describeNode(v, holders[addr])})
	}
	for id := range v.Nodes.All() {
		if address.IsReady(v, id) {
			m.ReadyNodes = append(m.ReadyNodes, describeNode(v, id))
		}
	}
	return m
}

func (s service) set(ctx context.Context, r feature.Request, spec api.HookSpec) (api.Result, error) {
	v := r.Leader.View()
	if spec.Command {
		if _, err := s.command.resolve(); err != nil {
			return api.Result{}, api.Conflictf("on %s, %v", v.NodeName(s.ID), err)
		}
	}
	sealed, err := s.Secrets.SealJSON(secretName, api.NotifyCredentials{URL: spec.URL, Secret: spec.Secret, CA: spec.CA})
	if err != nil {
		return api.Result{}, err
	}
	u, _ := url.Parse(string(spec.URL)) // validated by the API
	old, exists := definitions.Get(v, singleton)
	before, _ := s.commandLine(old.Value) // unreadable credentials must stay replaceable
	result, err := r.Commit(ctx, "saved the hook; `gitopsctl hook show` reports its deliveries",
		definitions.Set(singleton, definition{spec.HookSettings, u.Host}), state.Set(secretName, sealed))
	if err != nil || !exists {
		return result, err
	}
	return cmdline.WarnOfDropped(result, before, cmdline.HookSet(spec)), nil
}

// commandLine returns the command that sets the hook as it is. After an error, it lacks the flags of the credentials.
func (s service) commandLine(hook definition) (cmdline.Command, error) {
	var stored api.NotifyCredentials
	err := s.Secrets.OpenJSON(secretName, &stored)
	return cmdline.HookSet(api.HookSpec{HookSettings: hook.HookSettings, Secret: stored.Secret, CA: stored.CA}), err
}

func remove(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	v := r.Leader.View()
	e, ok := definitions.Get(v, singleton)
	if !ok {
		return api.Result{}, errNoHook
	}
	changes := state.Item{definitions.Delete(singleton, e.Version)}
	if secret, ok := v.Secrets.Get(secretName); ok {
		changes = append(changes, state.Delete[state.Secret](secretName, secret.Version))
	}
	if last, ok := deliveries.Get(v, singleton); ok {
		changes = append(changes, deliveries.Delete(singleton, last.Version))
	}
	return r.Commit(ctx, "removed the hook", changes...)
}

var errNoHook = api.Conflictf("no hook is set; see `gitopsctl hook set --help`")

func (s service) show(context.Context, api.Reader, struct{}) (api.HookInfo, error) {
	v := s.View()
	e, ok := definitions.Get(v, singleton)
	if !ok {
		return api.HookInfo{}, errNoHook
	}
	info := api.HookInfo{HookSettings: e.Value.HookSettings, Host: e.Value.Host}
	if last, _ := deliveries.Get(v, singleton); last.Value.Definition == e.Version {
		d := last.Value
		info.Message, info.Delivered, info.LastSent, info.Error = d.Message, d.Delivered, d.LastSent, d.Error
	}
	return info, nil
}

// sender delivers the messages of one term.
type sender struct {
	service
	leader   control.Leader
	capacity capacityWatch
	retryAt  time.Time
	backoff  time.Duration
}

func (s service) run(ctx context.Context, leader control.Leader) error {
	d := &sender{service: s, leader: leader}
	work := periodic.Work{Name: "capacity-hook", Log: leader, WakesOn: periodic.Tables("nodes", "records")}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		hook, isSet := definitions.Get(v, singleton)
		if !isSet {
			return 0, nil
		}
		if err := d.step(ctx, v, hook); err != nil && !errors.Is(err, control.ErrConflict) {
			return 0, err
		}
		return checkInterval, nil
	})
}

// step logs a new message, or makes one attempt to deliver the logged one.
func (d *sender) step(ctx context.Context, v *state.View, hook state.Entry[definition]) error {
	last, _ := deliveries.Get(v, singleton)
	next, m := last.Value, describe(v)
	m.Capacity = d.capacity.observe(v, hook.Value.HookSettings, d.leader.Now().Log)
	switch {
	case next.Definition != hook.Version || !isSameState(next.Message, m):
		// The Raft index keeps growing when a hook is removed and set again.
		m.Sequence = max(v.Index, next.Message.Sequence+1)
		if next.Definition != hook.Version {
			next = delivery{Definition: hook.Version}
		}
		next.Message, next.Delivered = m, false
		d.retryAt, d.backoff = time.Time{}, 0
	case next.Delivered || time.Now().Before(d.retryAt):
		return nil
	default:
		if err := d.call(ctx, hook.Value, next.Message); ctx.Err() != nil {
			return nil
		} else if err != nil {
			d.backoff = min(max(2*d.backoff, minRetry), maxRetry)
			d.retryAt = time.Now().Add(d.backoff)
			next.Error = clip.Bytes(err.Error(), maxError)
			if next.Error == last.Value.Error {
				return nil
			}
		} else {
			next.Delivered, next.LastSent, next.Error = true, d.leader.Now().Wall.UTC(), ""
		}
	}
	change := deliveries.Put(singleton, last.Version, next)
	_, err := d.leader.Propose(ctx, state.Command{Actor: "hook", Items: []state.Item{{change}}})
	return err
}

func (s service) call(ctx context.Context, hook definition, m api.HookMessage) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if hook.Command {
		if err := s.command.run(ctx, manifest.Canonical(m)); err != nil {
			return fmt.Errorf("on %s, %w", s.View().NodeName(s.ID), err)
		}
		return nil
	}
	var credentials api.NotifyCredentials
	if err := s.Secrets.OpenJSON(secretName, &credentials); err != nil {
		return fmt.Errorf("read the credentials: %w", err)
	}
	return s.post(ctx, credentials, manifest.Canonical(m))
}

func (s service) notices(v *state.View) (all []api.Notice) {
	hook, isSet := definitions.Get(v, singleton)
	last, _ := deliveries.Get(v, singleton)
	if !isSet || last.Value.Definition != hook.Version {
		return nil
	}
	if last.Value.Error != "" {
		failure := api.Notice{
			Severity: api.SeverityError, Action: "run `gitopsctl hook show`",
			Reason: state.Reason{ID: catalog.ClusterHookFailed, Message: "the hook is failing: " + last.Value.Error},
		}
		if command, err := s.commandLine(hook.Value); err == nil && !hook.Value.Command {
			failure.AdminAction = fmt.Sprintf("%s; to renew its credentials, run `%s` and enter its URL", failure.Action, command)
		}
		all = append(all, failure)
	}
	if c := last.Value.Message.Capacity; c != nil && len(c.Unplaced) > 0 && c.Nodes >= hook.Value.MaxNodes {
		message := fmt.Sprintf("a task of %s fits nowhere, and the hook may not ask for more than %d nodes",
			c.Unplaced[0].Service, hook.Value.MaxNodes)
		all = append(all, api.Notice{Reason: state.Reason{ID: catalog.ClusterHookMaxNodes, Message: message}})
	}
	return all
}

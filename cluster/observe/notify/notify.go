// Package notify sends deployment outcomes and problems to webhooks, chat services and mail.
//
// The leader derives an observation from the replicated state (observe.go) and compares it with one
// record per destination and subject (topic.go). A record holds both what was last seen and what is
// still to be sent, so a new leader continues where the old one stopped. The event log cannot serve
// as the queue, because one large commit or a long outage of the receiver would overrun it.
//
// A problem passes the stages of Prometheus and Alertmanager. It is pending, firing or clearing (incident.go), and is
// inhibited by its cause (inhibit.go). Package alerting has the rules for each class of reason.
package notify

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/cmdline"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	destinations state.Records[destination] = "notify"
	deliveries   state.Records[delivery]    = "notify-delivery" // by destination
	topics       state.Records[topic]       = "notify-topic"    // by DESTINATION/SUBJECT

	secretPrefix       = ".notify/"
	defaultDelay       = 90 * time.Second
	maxDestinations    = 20
	defaultGroupWindow = manifest.Duration(5 * time.Minute)
)

func init() { state.Declare(destinations, deliveries, topics) }

type destination struct {
	api.NotifySettings
	Host  string    `json:"host"`
	Since time.Time `json:"since"` // log time; earlier deployments are not reported
}

// delivery is the result of the latest attempt.
type delivery struct {
	LastSent time.Time `json:"lastSent,omitzero"`
	Error    string    `json:"error,omitempty"`
}

type notifier struct {
	host    feature.Host
	cluster string
	details Details
}

// New returns the notification feature. Without a destination, it only keeps the record of incidents.
func New(host feature.Host, clusterName string, details Details) feature.Feature {
	n := notifier{host, clusterName, details}
	list := func(context.Context, api.Reader, struct{}) ([]api.NotifyInfo, error) {
		return listDestinations(host.View()), nil
	}
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnLeader("notifications", n.run),
			control.OnLeader("heartbeats", n.beat),
			control.OnLeader("incidents", n.record),
		},
		Operations: []feature.Operation{
			feature.On(api.NotifyAdd, n.add),
			feature.On(api.NotifyRemove, n.remove),
			feature.On(api.NotifyTest, n.test),
		},
		Routes:   []api.Route{api.NotifyList.Handle(list)},
		Metrics:  n.metrics,
		Notices:  n.notices,
		Announce: n.announce,
	}
}

func (n notifier) run(ctx context.Context, leader control.Leader) error {
	d := dispatcher{State: leader, send: n.send, details: n.details, live: n.host.Live}
	d.observe = func(v *state.View) *observation { return observe(v, n.gather(v), leader.Now().Log) }
	return d.run(ctx)
}

func (n notifier) gather(v *state.View) api.Evidence {
	e := api.GatherEvidence(v, n.host.Backend)
	if gossip, ok := n.host.Backend.(api.LocalNode); ok {
		unheard := gossip.Unheard()
		for i := range e.Nodes {
			e.Nodes[i].Silent = slices.Contains(unheard, e.Nodes[i].ID)
		}
	}
	return e
}

func (n notifier) beat(ctx context.Context, leader control.Leader) error {
	return runHeartbeats(ctx, leader, func(ctx context.Context, to destination) error { return n.send(ctx, to, nil) })
}

// open returns the settings of a destination and, unless it fails, the credentials.
func (n notifier) open(to destination) (api.NotifySpec, error) {
	spec := api.NotifySpec{NotifySettings: to.NotifySettings}
	err := n.host.Secrets.OpenJSON(secretPrefix+to.Name, &spec.NotifyCredentials)
	return spec, err
}

func (n notifier) send(ctx context.Context, to destination, batch []notification) error {
	spec, err := n.open(to)
	if err != nil {
		return fmt.Errorf("read the credentials: %w", err)
	}
	return deliver(ctx, spec, message{Cluster: n.cluster, Notifications: batch})
}

// adviseRenewal returns a clause with the command that keeps all settings, or "" if this node cannot read them.
func (n notifier) adviseRenewal(to destination) string {
	spec, err := n.open(to)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("; to renew its credentials, run `%s` and enter its URL", cmdline.NotifyAdd(spec))
}

func (n notifier) add(ctx context.Context, r feature.Request, spec api.NotifySpec) (api.Result, error) {
	v := r.Leader.View()
	old, exists := destinations.Get(v, spec.Name)
	if !exists && len(destinationNames(v)) >= maxDestinations {
		return api.Result{}, api.Conflictf("there are already %d destinations; remove one first", maxDestinations)
	}
	sealed, err := n.host.Secrets.SealJSON(secretPrefix+spec.Name, spec.NotifyCredentials)
	if err != nil {
		return api.Result{}, err
	}
	u, _ := url.Parse(string(spec.URL)) // validated by the API
	next := destination{NotifySettings: spec.NotifySettings, Host: u.Host, Since: r.Leader.Now().Log}
	if exists { // include changes that the dispatcher has not seen yet, but not a wider filter's history
		next.Since = next.Since.Add(-min(idleInterval, next.Since.Sub(old.Value.Since)))
	}
	next.Severity = cmp.Or(next.Severity, api.NotifySeverityInfo)
	next.GroupWindow = cmp.Or(next.GroupWindow, defaultGroupWindow)
	before, _ := n.open(old.Value) // unreadable credentials must stay replaceable
	result, err := r.Commit(ctx, "saved notification destination "+spec.Name,
		destinations.Put(spec.Name, old.Version, next), state.Set(sealed.Name, sealed))
	if err != nil || !exists {
		return result, err
	}
	return cmdline.WarnOfDropped(result, cmdline.NotifyAdd(before), cmdline.NotifyAdd(spec)), nil
}

// remove deletes a destination. The dispatcher deletes its queue, which may not fit one log entry.
func (n notifier) remove(ctx context.Context, r feature.Request, p api.NotifyName) (api.Result, error) {
	v := r.Leader.View()
	e, ok := destinations.Get(v, p.Name)
	if !ok {
		return api.Result{}, api.NotFoundf("destination", p.Name, destinationNames(v))
	}
	changes := []state.Change{destinations.Delete(p.Name, e.Version)}
	if secret, ok := v.Secrets.Get(secretPrefix + p.Name); ok {
		changes = append(changes, state.Delete[state.Secret](secretPrefix+p.Name, secret.Version))
	}
	return r.Commit(ctx, "removed notification destination "+p.Name, changes...)
}

func (n notifier) test(ctx context.Context, r feature.Request, p api.NotifyName) (api.Result, error) {
	v := r.Leader.View()
	e, ok := destinations.Get(v, p.Name)
	if !ok {
		return api.Result{}, api.NotFoundf("destination", p.Name, destinationNames(v))
	}
	err := n.send(ctx, e.Value, []notification{{
		ID: shortHash(r.ID), Time: r.Leader.Now().Wall.UTC(), Kind: kindTest, Severity: api.NotifySeverityInfo,
		Title: "Test notification", Message: "Requested by " + r.Actor + ".", Count: 1,
	}})
	if err != nil {
		return api.Result{}, api.Conflictf("destination %s: %v%s", p.Name, err, n.adviseRenewal(e.Value))
	}
	return r.Commit(ctx, "sent a test notification to "+p.Name)
}

func destinationNames(v *state.View) (names []string) {
	for name := range destinations.All(v) {
		names = append(names, name)
	}
	return names
}

func listDestinations(v *state.View) []api.NotifyInfo {
	list := []api.NotifyInfo{}
	for name, e := range destinations.All(v) {
		last, _ := deliveries.Get(v, name)
		info := api.NotifyInfo{
			NotifySettings: e.Value.NotifySettings, Host: e.Value.Host,
			LastSent: last.Value.LastSent, Error: last.Value.Error,
		}
		for _, t := range topics.Below(v, name+"/") {
			info.Pending += len(t.Value.Pending)
		}
		list = append(list, info)
	}
	return list
}

func (n notifier) metrics(emit api.Emit) {
	for _, info := range listDestinations(n.host.View()) {
		failing := 0.0
		if info.Error != "" {
			failing = 1
		}
		emit(api.MetricNotifyPending, float64(info.Pending), info.Name)
		emit(api.MetricNotifyFailing, failing, info.Name)
	}
}

func (n notifier) notices(v *state.View) (notices []api.Notice) {
	failures := failureNotices(v)
	for _, name := range state.Keys(failures) {
		to, _ := destinations.Get(v, name)
		notice := failures[name]
		notice.AdminAction = notice.Action + n.adviseRenewal(to.Value)
		notices = append(notices, notice)
	}
	return notices
}

// failureNotices returns a notice for each failing destination, by name.
func failureNotices(v *state.View) map[string]api.Notice {
	notices := map[string]api.Notice{}
	for name, e := range deliveries.All(v) {
		if e.Value.Error != "" {
			text := fmt.Sprintf("notifications to %s are failing: %s", name, e.Value.Error)
			notices[name] = api.Notice{
				Reason: state.Reason{ID: catalog.NotifyFailed, Message: text}, Action: "run `gitopsctl notify test " + name + "`",
			}
		}
	}
	return notices
}

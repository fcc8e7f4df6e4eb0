// Package stores supplies stacks with variables from Vault, OpenBao, an HTTP service or a command.
//
// Admission passes the references of each revision to the leader, which reads those that are new. Their values are
// sealed among the source's stored variables, so tasks never depend on a store, and a change replaces only the tasks
// that use it. A controller reads them again, and renews, replaces and revokes leases. Leased values are no part of a
// release: they are published as [state.Credentials], and reach whichever versions run.
//
// A release has markers in place of leased values. Nodes fill those in, and rollout.Rotation replaces the tasks that
// have outdated ones.
package stores

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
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
	definitions state.Records[definition] = "store"
	tokenErrors state.Records[string]     = "store-token" // by store
	references  state.Records[reference]  = "store-read"  // by the name of the secret with the values
	leases      state.Records[lease]      = "store-lease"

	credentialsPrefix = ".stores/credentials/"
	leasePrefix       = ".stores/lease/" // the values of each lease
)

func init() { state.Declare(definitions, tokenErrors, references, leases) }

type definition struct {
	api.StoreSettings
	// Generation grows when leases must be replaced. Vault revokes those of a token when the token ends.
	Generation uint64 `json:"generation"`
}

type credentials struct {
	Token api.Word `json:"token,omitempty"`
	CA    string   `json:"ca,omitempty"`
}

func (d definition) commandLine(c credentials) cmdline.Command {
	return cmdline.StoreSet(api.StoreSpec{StoreSettings: d.StoreSettings, Token: c.Token, CA: c.CA})
}

// reference is a path that a stack reads.
type reference struct {
	manifest.StoreRead
	Source  string    `json:"source"`
	Changed time.Time `json:"changed,omitzero"` // zero without values
	Lease   string    `json:"lease,omitempty"`  // key of the current lease
	Error   string    `json:"error,omitempty"`

	Leased bool `json:"leased,omitzero"` // see [manifest.VariableSet.Leased]
	Typed  bool `json:"typed,omitzero"`  // its values have [manifest.Variable.JSON]
	// Unlisted is set if only earlier releases use the path. It has a lease while one of them runs.
	Unlisted bool `json:"unlisted,omitzero"`
}

func (r reference) leasedPath() string {
	return state.LeasedPath(r.Source, r.Stack, manifest.OriginID(r.Origin()))
}

// isDormant reports whether nothing needs the values of a reference at present.
func (r reference) isDormant(v *state.View) bool {
	return r.Unlisted && !usesPath(v, liveSpecs(v, r.Stack), r.leasedPath())
}

// allows reports whether a source may read a path.
func (d definition) allows(source, path string) bool {
	return slices.ContainsFunc(d.Allow, func(g api.StoreGrant) bool {
		prefix, isTree := strings.CutSuffix(g.Path, "*")
		return g.Source == source && (g.Path == path || isTree && strings.HasPrefix(path, prefix))
	})
}

type service struct {
	feature.Host
	command Command
	locks   sync.Map // a *sync.Mutex by store, held while a reference or lease is worked on
	passes  sync.Map // the latest pass by store

	isUpgraded atomic.Bool // see upgradeLeases
}

// New returns the feature. It is idle until a store is defined.
func New(host feature.Host, command Command) feature.Feature {
	s := &service{Host: host, command: command}
	host.Secrets.Stores = s
	return feature.Feature{
		Controllers: []control.Controller{control.OnLeader("stores", s.run)},
		Operations: []feature.Operation{
			feature.On(api.StoreSet, s.set), feature.On(api.StoreRemove, remove), feature.On(api.StoreRefresh, s.refresh),
		},
		Routes:  []api.Route{api.ListStores.Handle(s.list)},
		Notices: func(v *state.View) []api.Notice { return s.notices(v, time.Now()) },
	}
}

func (s *service) lock(store string) (unlock func()) {
	stored, _ := s.locks.LoadOrStore(store, &sync.Mutex{})
	mu := stored.(*sync.Mutex)
	mu.Lock()
	return mu.Unlock
}

func (s *service) set(ctx context.Context, r feature.Request, spec api.StoreSpec) (api.Result, error) {
	v := r.Leader.View()
	if spec.Kind == api.StoreCommand {
		if _, err := s.command.resolve(); err != nil {
			return api.Result{}, api.Conflictf("on %s, %v", v.NodeName(s.ID), err)
		}
	}
	old, exists := definitions.Get(v, spec.Name)
	next := definition{spec.StoreSettings, old.Value.Generation}
	var before credentials
	if exists && (s.Secrets.OpenJSON(credentialsPrefix+spec.Name, &before) != nil || before.Token != spec.Token) {
		next.Generation++
	}
	sealed, err := s.Secrets.SealJSON(credentialsPrefix+spec.Name, credentials{spec.Token, spec.CA})
	if err != nil {
		return api.Result{}, err
	}
	result, err := r.Commit(ctx, "saved store "+spec.Name+"; `gitopsctl store ls` reports whether it can be read",
		definitions.Put(spec.Name, old.Version, next), state.Set(sealed.Name, sealed))
	if err != nil || !exists {
		return result, err
	}
	return cmdline.WarnOfDropped(result, old.Value.commandLine(before), cmdline.StoreSet(spec)), nil
}

func find(v *state.View, name string) (state.Entry[definition], error) {
	e, ok := definitions.Get(v, name)
	if ok {
		return e, nil
	}
	var known []string
	for other := range definitions.All(v) {
		known = append(known, other)
	}
	return e, api.NotFoundf("store", name, known)
}

func remove(ctx context.Context, r feature.Request, q api.StoreRequest) (api.Result, error) {
	v := r.Leader.View()
	e, err := find(v, q.Name)
	if err != nil {
		return api.Result{}, err
	}
	for _, ref := range references.All(v) {
		if ref.Value.Store == q.Name && !ref.Value.Changed.IsZero() {
			return api.Result{}, api.Conflictf("stack %s reads store %s; remove it from gitops.yaml first",
				ref.Value.Stack, q.Name)
		}
	}
	for _, l := range leases.All(v) {
		if l.Value.Store == q.Name {
			return api.Result{}, api.Conflictf("a lease of stack %s is not revoked yet; wait for its tasks to stop",
				l.Value.Stack)
		}
	}
	changes := append(deleteSecret(v, credentialsPrefix+q.Name), definitions.Delete(q.Name, e.Version))
	if failure, ok := tokenErrors.Get(v, q.Name); ok {
		changes = append(changes, tokenErrors.Delete(q.Name, failure.Version))
	}
	return r.Commit(ctx, "removed store "+q.Name, changes...)
}

func deleteSecret(v *state.View, name string) state.Item {
	if e, ok := v.Secrets.Get(name); ok {
		return state.Item{state.Delete[state.Secret](name, e.Version)}
	}
	return nil
}

func commit(ctx context.Context, leader control.State, changes ...state.Change) error {
	_, err := leader.Propose(ctx, state.Command{Actor: "stores", Items: []state.Item{changes}})
	return err
}

func (s *service) list(context.Context, api.Reader, struct{}) ([]api.StoreInfo, error) {
	v, out := s.View(), []api.StoreInfo{}
	retired := map[string]int{}
	for key, l := range leases.All(v) {
		if isRetired(v, key, l.Value) {
			retired[l.Value.Reference]++
		}
	}
	for name, d := range definitions.All(v) {
		failure, _ := tokenErrors.Get(v, name)
		info := api.StoreInfo{StoreSettings: d.Value.StoreSettings, Error: failure.Value, Reads: []api.StoreReadInfo{}}
		for key, e := range references.All(v) {
			if r := e.Value; r.Store == name && !r.isDormant(v) {
				l, _ := leases.Get(v, r.Lease)
				if r.Error == "" {
					r.Error = l.Value.Error
				}
				info.Reads = append(info.Reads, api.StoreReadInfo{
					Source: r.Source, Stack: r.Stack, Path: r.Path, Changed: r.Changed, Error: r.Error,
					Expires: l.Value.Expires, Retired: retired[key],
				})
			}
		}
		out = append(out, info)
	}
	return out, nil
}

// adviseRenewal returns the next step for an admin, or "" if the store has no token that this node can read.
func (s *service) adviseRenewal(v *state.View, store string) string {
	d, _ := definitions.Get(v, store)
	p, err := s.provider(d.Value)
	if err != nil || p.Token == "" {
		return ""
	}
	return fmt.Sprintf("run `gitopsctl store ls`; to renew the token, run `%s`", d.Value.commandLine(p.credentials))
}

func (s *service) notices(v *state.View, now time.Time) (all []api.Notice) {
	add := func(id, stack string, severity api.Severity, format string, args ...any) {
		if stack != "" { // a store fails for many stacks at once
			format, args = "stack %s: "+format, append([]any{stack}, args...)
		}
		all = append(all, api.Notice{
			Stack: stack, Severity: severity, Action: "run `gitopsctl store ls`",
			Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)},
		})
	}
	for name, e := range tokenErrors.All(v) {
		add(catalog.SecretStoreToken, "", api.SeverityWarning, "store %s: %s", name, e.Value)
		all[len(all)-1].AdminAction = s.adviseRenewal(v, name)
	}
	for key, e := range references.All(v) {
		if n, isPending := pendingNotice(v, key, e.Value); isPending {
			all = append(all, n)
		}
		if r := e.Value; r.Error != "" && !r.Changed.IsZero() { // without values, the stack itself has the error
			add(catalog.SecretStoreRead, r.Stack, api.SeverityWarning, "cannot read %s, so tasks keep the last values: %s",
				r.Origin(), r.Error)
			if d, _ := definitions.Get(v, r.Store); d.Value.Kind == api.StoreHTTP { // Vault's token has its own notice
				all[len(all)-1].AdminAction = s.adviseRenewal(v, r.Store)
			}
		}
	}
	for key, e := range leases.All(v) {
		l := e.Value
		at := l.Expires.Format(time.RFC3339)
		switch {
		case l.Lapsing:
		case l.Unused:
			add(catalog.SecretStoreLease, l.Stack, api.SeverityWarning, "cannot revoke an unused lease of %s, which expires at %s: %s",
				l.Origin(), at, l.Error)
		case now.After(l.Expires):
			add(catalog.SecretStoreExpired, l.Stack, api.SeverityError, "the credentials from %s expired at %s%s",
				l.Origin(), at, strings.TrimSuffix(": "+l.Error, ": "))
			all[len(all)-1].Users = strings.Join(servicesUsing(v, l), " ")
		case l.Error != "":
			add(catalog.SecretStoreLease, l.Stack, api.SeverityWarning, "cannot renew the credentials from %s, which expire at %s: %s",
				l.Origin(), at, l.Error)
		case l.Final && isRetired(v, key, l) && l.Expires.Sub(now) < l.TTL.Std()/4:
			add(catalog.SecretStoreLease, l.Stack, api.SeverityError,
				"tasks still use earlier credentials from %s, which expire at %s", l.Origin(), at)
			added := &all[len(all)-1]
			added.Reason = added.Advise("see `gitopsctl status %s`", l.Stack)
		}
	}
	return all
}

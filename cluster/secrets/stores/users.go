package stores

import (
	"bytes"
	"encoding/base64"
	"net/url"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the users of a retired lease.

// usage says what becomes of a retired lease.
type usage int

const (
	unused   usage = iota // it is revoked
	possible              // a task that has other credentials may have seen these, so the lease is left to expire
	inUse                 // it is renewed
)

func (s *service) usageOf(v *state.View, key string, l lease) usage {
	if s.isInSecrets(v, key, l) {
		return inUse
	}
	leases := v.CredentialsAt(l.LeasedPath)
	at := slices.IndexFunc(leases, func(c state.Entry[state.Credential]) bool { return c.Value.Secret == leasePrefix+key })
	switch {
	case at < 0:
		return unused
	case at == 0 && usesPath(v, liveSpecs(v, l.Stack), l.LeasedPath): // it has no successor, so new containers get it
		return inUse
	case at == 0:
		return unused
	}
	found, granted, replaced := unused, leases[at].Version, leases[at-1].Version
	for id, t := range v.Tasks.Below(userPrefix(v, l.Stack)) {
		r, _ := v.Reports.Get(id)
		if t.Value.Credentials >= replaced || hasStopped(r.Value) ||
			!usesPath(v, map[string]bool{t.Value.Spec: true}, l.LeasedPath) {
			continue
		}
		if node, _ := v.Nodes.Get(t.Value.Node); node.Value.Gone != nil && l.Final { // nothing more can be done for it
			found = possible
			continue
		}
		if has := state.CredentialsOf(&t.Value, &r.Value); has < replaced && (has >= granted || at == len(leases)-1) {
			return inUse
		}
		found = possible
	}
	return found
}

// userPrefix returns the prefix of the tasks that can have a stack's credentials. Other stacks can use its named secrets.
func userPrefix(v *state.View, stack string) string {
	for _, e := range v.Secrets.Below(stack + "/") {
		if len(e.Value.Leased) > 0 {
			return ""
		}
	}
	return stack + "/"
}

// hasStopped relies on the task's node alone. A task that was told to stop may still be draining, or be unreachable.
func hasStopped(r state.Report) bool { return r.HasEnded() }

// usesPath reports whether one of the specs has a marker of a [state.LeasedPath].
func usesPath(v *state.View, specs map[string]bool, path string) bool {
	for _, e := range secretsOf(v, specs) {
		if slices.Contains(e.Value.Leased, path) {
			return true
		}
	}
	return false
}

// secretsOf returns the stored secrets that the containers of the specs use, by key.
func secretsOf(v *state.View, specs map[string]bool) map[string]state.Entry[state.Secret] {
	all := map[string]state.Entry[state.Secret]{}
	for hash := range specs {
		spec, _ := v.Specs.Get(hash)
		for i := range spec.Value.Service.Containers {
			for _, use := range spec.Value.Service.Containers[i].Secrets {
				if key, e, exists := v.SecretOf(use); exists {
					all[key] = e
				}
			}
		}
	}
	return all
}

// isInSecrets reports whether a task has the values of a lease as part of its release, or could still start with them.
// That is so before log format 7, and for a value that a chart has encoded. In doubt, it reports true.
func (s *service) isInSecrets(v *state.View, key string, l lease) bool {
	var own, current manifest.VariableSet
	if s.Secrets.OpenJSON(leasePrefix+key, &own) != nil {
		return time.Now().Before(l.Expires)
	}
	_ = s.Secrets.OpenJSON(l.Reference, &current) // the reference may be gone
	var marks [][]byte
	for _, variable := range own.Variables {
		if value := variable.Value; value != "" && !slices.Contains(current.Variables, variable) {
			quoted := manifest.Canonical(value)
			marks = append(marks, []byte(value), quoted[1:len(quoted)-1], []byte(url.QueryEscape(value)),
				[]byte(base64.StdEncoding.EncodeToString([]byte(value))))
		}
	}
	if l.LeasedPath != "" { // a short value would be found in markers and placeholders
		marks = slices.DeleteFunc(marks, func(m []byte) bool { return len(m) < manifest.MinConcealed })
	}
	for _, e := range secretsOf(v, liveSpecs(v, l.Stack)) {
		data, err := s.Secrets.Open(e.Value)
		isUser := err != nil || slices.ContainsFunc(marks, func(m []byte) bool { return bytes.Contains(data, m) })
		if clear(data); isUser {
			return true
		}
	}
	return false
}

// liveSpecs returns the specs that the tasks of a stack have, are about to get, or would be rolled back to.
func liveSpecs(v *state.View, stack string) map[string]bool {
	specs := map[string]bool{}
	for id, e := range v.Tasks.Below(stack + "/") {
		if r, _ := v.Reports.Get(id); !hasStopped(r.Value) {
			specs[e.Value.Spec] = true
		}
	}
	for _, e := range v.Services.Below(stack + "/") {
		specs[e.Value.Target], specs[e.Value.Stable] = true, true
		if e.Value.Kept != nil {
			specs[e.Value.Kept.Spec] = true
		}
	}
	st, _ := v.Stacks.Get(stack)
	addSpecs(v, specs, st.Value.Wanted.Release)
	for _, a := range []*state.Applied{st.Value.Applied, st.Value.Stable} {
		if a != nil {
			addSpecs(v, specs, a.Release)
		}
	}
	return specs
}

// storedSpecs returns the live specs of a stack and those of its history.
func storedSpecs(v *state.View, stack string) map[string]bool {
	specs := liveSpecs(v, stack)
	st, _ := v.Stacks.Get(stack)
	for _, o := range st.Value.History {
		addSpecs(v, specs, o.Release)
	}
	return specs
}

func addSpecs(v *state.View, specs map[string]bool, release string) {
	e, _ := v.Releases.Get(release)
	for _, hash := range e.Value.Services {
		specs[hash] = true
	}
}

// servicesUsing returns the keys of the services that get the credentials of a lease's path.
func servicesUsing(v *state.View, l lease) (keys []string) {
	for key, e := range v.Services.Below(l.Stack + "/") {
		if usesPath(v, map[string]bool{e.Value.Target: true, e.Value.Stable: true}, l.LeasedPath) {
			keys = append(keys, key)
		}
	}
	return keys
}

package state

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the leased credentials of a task; see [manifest.LeaseMarker]. A log index identifies a state of all
// credentials: a task that has those of one index lacks exactly the leases that were recorded later.

// Credential is a lease that is not revoked yet. Its record never changes, so its version is when it was granted.
type Credential struct {
	Secret string `json:"secret"` // holds the [manifest.VariableSet]
	// Patience is how long tasks may wait for a convenient time to get these credentials.
	Patience manifest.Duration `json:"patience"`
}

// Credentials holds the leases by their [LeasedPath], a slash and an ID.
const Credentials Records[Credential] = "credential"

func init() { Declare(Credentials) }

// LeasedPath identifies a stack's reference to a leased path. origin is a [manifest.OriginID].
func LeasedPath(source, stack, origin string) string {
	return stack + "/" + manifest.Hash([]string{source, origin})[:16]
}

// LeasedPathsIn returns the value of [Secret.Leased] for a secret that a stack supplies.
func LeasedPathsIn(source, stack string, secret []byte) (paths []string) {
	for _, origin := range manifest.LeasedOrigins(secret) {
		paths = append(paths, LeasedPath(source, stack, origin))
	}
	return paths
}

// HasCredentials reports whether any stack has a lease.
func (v *View) HasCredentials() bool {
	for range v.Records.Below(Credentials.Key("")) {
		return true
	}
	return false
}

// CredentialsAt returns the leases of a path, newest first. New containers get the first.
func (v *View) CredentialsAt(path string) (all []Entry[Credential]) {
	for _, e := range Credentials.Below(v, path+"/") {
		all = append(all, e)
	}
	slices.SortFunc(all, func(a, b Entry[Credential]) int { return cmp.Compare(b.Version, a.Version) })
	return all
}

// CredentialNeeds describes the current leases of the paths that a spec uses.
type CredentialNeeds struct {
	Paths  []string // may repeat
	Newest uint64   // log index of the newest lease
	// Fixed is the index of the newest lease that a running container cannot take, because it is not only in templates
	// that change in place.
	Fixed uint64
	Due   time.Time // log time at which the patience of that lease ends
}

// CredentialNeedsOf returns the zero value for a spec without leased credentials.
func (v *View) CredentialNeedsOf(spec *manifest.Service) (needs CredentialNeeds) {
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, use := range c.Secrets {
			_, secret, _ := v.SecretOf(use)
			for _, path := range secret.Value.Leased {
				needs.Paths = append(needs.Paths, path)
				leases := v.CredentialsAt(path)
				if len(leases) == 0 {
					continue
				}
				current := leases[0]
				needs.Newest = max(needs.Newest, current.Version)
				if current.Version > needs.Fixed && !changesInPlace(c, use) {
					needs.Fixed, needs.Due = current.Version, current.At.Add(current.Value.Patience.Std())
				}
			}
		}
	}
	return needs
}

// changesInPlace reports whether a running container sees new values of a secret. Its environment never changes.
func changesInPlace(c *manifest.Container, use manifest.SecretUse) bool {
	return use.Target == manifest.TemplateValuesTarget && !c.InitContainer &&
		!slices.ContainsFunc(c.Templates, func(t manifest.FileTemplate) bool {
			return t.IsLive() && t.Env && len(t.Stored) > 0
		})
}

// CredentialsOf returns a log index whose credentials the task has. It may have newer ones.
func CredentialsOf(t *Task, r *Report) uint64 { return max(t.Credentials, r.Credentials) }

// OpenFilled opens a secret and fills in the current leased credentials. The caller owns the bytes.
func (v *View) OpenFilled(s Secret, open func(Secret) ([]byte, error)) ([]byte, error) {
	data, err := open(s)
	if err != nil || len(s.Leased) == 0 {
		return data, err
	}
	defer clear(data)
	return v.FillLeased(data, s.Leased, open)
}

// FillLeased returns a copy of a secret's value with the current credentials of the paths in place of their markers.
func (v *View) FillLeased(value []byte, paths []string, open func(Secret) ([]byte, error)) ([]byte, error) {
	values := manifest.LeasedValues{}
	for _, path := range paths {
		leases := v.CredentialsAt(path)
		if len(leases) == 0 {
			return nil, errors.New("its leased credentials are not available; see `gitopsctl store ls`")
		}
		set, err := v.OpenCredential(leases[0].Value, open)
		if err != nil {
			return nil, err
		}
		values.Add(set)
	}
	filled, isComplete := values.Fill(value)
	if !isComplete {
		clear(filled)
		return nil, errors.New("the current lease lacks a key that this version uses; restore the key in the store")
	}
	return filled, nil
}

// OpenCredential returns the values of a lease.
func (v *View) OpenCredential(c Credential, open func(Secret) ([]byte, error)) (set manifest.VariableSet, err error) {
	secret, _ := v.Secrets.Get(c.Secret)
	data, err := open(secret.Value)
	defer clear(data)
	if err == nil && json.Unmarshal(data, &set) != nil {
		err = errors.New("the leased credentials have an unknown format; upgrade gitopsd")
	}
	return set, err
}

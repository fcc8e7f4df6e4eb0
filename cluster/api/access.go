package api

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// TokenInfo describes a join token. The Raft log does not hold its secret.
type TokenInfo struct {
	ID          string     `json:"id"`
	Role        state.Role `json:"role"`
	Made        time.Time  `json:"made"` // wall time, like the other times
	By          string     `json:"by"`
	Expires     time.Time  `json:"expires"`
	UsedBy      string     `json:"usedBy,omitempty"`     // id of the node that joined with it
	UsedByName  string     `json:"usedByName,omitempty"` // the name of that node
	UsedAt      time.Time  `json:"usedAt,omitzero"`
	Restricted  bool       `json:"restricted,omitempty"`
	OutsidePool bool       `json:"outsidePool,omitempty"`
	Secondary   bool       `json:"secondary,omitempty"`
}

// tokensOf lists the join tokens, oldest first.
func tokensOf(v *state.View) []TokenInfo {
	out := []TokenInfo{}
	for id, e := range v.Tokens.All() {
		t := e.Value
		out = append(out, TokenInfo{
			ID: id, Role: t.Role, Restricted: t.Restricted, OutsidePool: t.OutsidePool, Secondary: t.Secondary,
			Made: t.Made, By: t.By, Expires: t.Expires,
			UsedBy: t.UsedBy, UsedByName: nodeName(v, t.UsedBy), UsedAt: t.UsedAt,
		})
	}
	slices.SortStableFunc(out, func(a, b TokenInfo) int { return a.Made.Compare(b.Made) })
	return out
}

// AccessSpec defines an access token for remote clients. The client generates the secret, so it is not part of this
// request, the Raft log or the response. See AccessToken.
type AccessSpec struct {
	Name   string            `json:"name"`
	Role   Role              `json:"role"`
	Stacks []string          `json:"stacks,omitempty"` // the stacks that it covers; empty = all
	TTL    manifest.Duration `json:"ttl,omitempty"`    // 0 = no expiry
	Hash   string            `json:"hash"`             // AccessToken.Hash
	// Sources adds all present and future stacks of these sources and of their previews.
	Sources []string `json:"sources,omitempty"`
}

const (
	maxAccessStacks = 100
	minAccessTTL    = manifest.Duration(time.Minute)
)

// accessName keeps token names distinct from flags and from the actor names of nodes.
var accessName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._@-]{0,62}$`)

// Check validates the spec.
func (a AccessSpec) Check() error {
	switch {
	case !accessName.MatchString(a.Name), a.Name == actorLeader:
		return Invalidf("invalid access token name %q: use up to 63 letters, digits, ., -, _ and @, "+
			"starting with a letter or digit; leader is reserved", clip.Marked(a.Name, 100))
	case a.Role != RoleViewer && a.Role != RoleOperator && a.Role != RoleAdmin:
		return Invalidf("unknown role %q: use %s, %s or %s", clip.Marked(string(a.Role), 100), RoleViewer, RoleOperator,
			RoleAdmin)
	case a.Role == RoleAdmin && len(a.Stacks)+len(a.Sources) > 0:
		return Invalidf("the role %s cannot be limited to stacks: use the role %s", RoleAdmin, RoleOperator)
	case len(a.Stacks)+len(a.Sources) > maxAccessStacks:
		return Invalidf("too many stacks: an access token covers at most %d, or all", maxAccessStacks)
	case a.TTL != 0 && a.TTL < minAccessTTL:
		return Invalidf("access token TTL %s is too short: use %s or more", a.TTL, minAccessTTL)
	case len(a.Hash) != hashLength || strings.Trim(a.Hash, hashLetters) != "":
		return Invalidf("invalid access token hash: expected %d base32 characters", hashLength)
	}
	for _, s := range a.Stacks {
		if !sourceName.MatchString(s) {
			return Invalidf("invalid stack name %q", clip.Marked(s, 100))
		}
	}
	for _, s := range a.Sources {
		if !sourceName.MatchString(s) {
			return Invalidf("invalid source name %q", clip.Marked(s, 100))
		}
	}
	return nil
}

// The form of hashes: base 32, of 256 bits.
const (
	hashLength  = 52
	hashLetters = "abcdefghijklmnopqrstuvwxyz234567"
)

// accessID returns an access token's key in the cluster state, which is a prefix of its hash.
func accessID(hash string) string { return hash[:8] }

// AccessInfo describes an access token.
type AccessInfo struct {
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Role    Role      `json:"role"`
	Stacks  []string  `json:"stacks,omitempty"` // names, or source:NAME; empty = all
	Made    time.Time `json:"made"`             // wall time, like the other times
	By      string    `json:"by"`
	Expires time.Time `json:"expires,omitzero"` // zero = never
}

// accessOf lists the access tokens by name.
func accessOf(v *state.View) []AccessInfo {
	out := []AccessInfo{}
	for id, e := range v.Access.All() {
		a := e.Value
		out = append(out, AccessInfo{ID: id, Name: a.Name, Role: Role(a.Role), Stacks: a.Stacks, Made: a.Made, By: a.By, Expires: a.Expires})
	}
	slices.SortStableFunc(out, func(a, b AccessInfo) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// ChangeAccess returns the state change and the event message for an OpAccessCreate or OpAccessRemove at wall time now,
// or an error if the operation is not allowed.
func ChangeAccess(v *state.View, op Operation, now time.Time) (state.Item, string, error) {
	if op.Kind == OpAccessCreate {
		return grant(v, op, now)
	}
	var known []string
	for _, a := range accessOf(v) {
		known = append(known, a.Name)
		if a.ID != op.Token && a.Name != op.Token {
			continue
		}
		e, _ := v.Access.Get(a.ID)
		return state.Item{state.Delete[state.Access](a.ID, e.Version)},
			fmt.Sprintf("revoked the access token of %s (%s)", a.Name, a.ID), nil
	}
	return nil, "", NotFoundf("access token", op.Token, known)
}

func grant(v *state.View, op Operation, now time.Time) (state.Item, string, error) {
	spec := *op.Access
	id := accessID(spec.Hash)
	e, _ := v.Access.Get(id)
	for _, a := range accessOf(v) {
		if (a.Name == spec.Name || a.ID == id) && (e.Value.Name != spec.Name || e.Value.Hash != spec.Hash) { // a retry of the same request is not a conflict
			return nil, "", Conflictf("access token %s (%s) already exists: choose another name, "+
				"or run `gitopsctl access rm %s`", a.Name, a.ID, a.ID)
		}
	}
	a := state.Access{Name: spec.Name, Hash: spec.Hash, Role: string(spec.Role), Stacks: slices.Sorted(slices.Values(spec.Stacks)), Made: now.UTC(), By: op.Actor}
	for _, source := range spec.Sources {
		a.Stacks = append(a.Stacks, sourceGrant+source)
	}
	message := fmt.Sprintf("%s (%s) may use the API as %s", a.Name, id, a.Role)
	if len(a.Stacks) > 0 {
		message += " of " + Caller{Stacks: a.Stacks}.stacks()
	}
	if spec.TTL > 0 {
		a.Expires = a.Made.Add(time.Duration(spec.TTL))
		message += " until " + a.Expires.Format(time.RFC3339)
	}
	for _, source := range spec.Sources {
		if !v.Sources.Has(source) {
			message += "; warning: " + noSource(v, source).Message
		}
	}
	return state.Item{state.Put(id, e.Version, a)}, message, nil
}

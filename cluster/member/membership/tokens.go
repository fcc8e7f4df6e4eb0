package membership

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// NewToken prepares a single-use join token and returns its secret form, which is stored nowhere.
func (l *Leader) NewToken(op api.Operation) (Change, api.Word, error) {
	ca, err := l.CA(l.View())
	if err != nil {
		return Change{}, "", err
	}
	role, now := cmp.Or(op.Role, state.RoleWorker), l.cfg.Now().UTC()
	token, record, err := trust.NewToken(trust.Role(role), ca.Roots(), now.Add(cmp.Or(op.TTL, api.TokenTTL).Std()))
	if err != nil {
		return Change{}, "", err
	}
	stored := state.Token{
		Hash:        record.Hash,
		Role:        role,
		Made:        now,
		Expires:     record.Expires.UTC(),
		By:          op.Actor,
		Restricted:  op.Restricted,
		OutsidePool: op.Restricted && !op.Pool,
		Secondary:   isSecondary(l.View(), op),
	}
	kind := string(role)
	if op.Restricted {
		kind = "restricted " + kind
	}
	message := fmt.Sprintf("one node can join as a %s until %s with token %s", kind,
		stored.Expires.Format(time.RFC3339), token.ID())
	return Change{Message: message, Item: state.Item{state.Put(token.ID(), 0, stored)}}, api.Word(token.Word()), nil
}

// isSecondary reports whether a new token is for a secondary worker. A log that older nodes share cannot store that.
func isSecondary(v *state.View, op api.Operation) bool {
	token := state.Token{Secondary: op.Role != state.RoleServer && !op.Restricted && !op.Pool}
	return state.ForFormat(&token, v.Format).Secondary
}

// DescribeShare says which tasks and ports the worker of a new token gets. It returns "" for a server.
func DescribeShare(v *state.View, op api.Operation) string {
	const pooled = "It takes any task and opens all published ports"
	switch reliance := v.RelianceOnEveryNode(); {
	case op.Role == state.RoleServer:
		return ""
	case op.Pool:
		return pooled + "."
	case op.Restricted:
		return "It runs only what Git names for it, and opens only those ports."
	case !isSecondary(v, op):
		return pooled + ", because some nodes run an older release."
	case reliance != "":
		return pooled + ", because the cluster has " + reliance + "."
	}
	return "It gets a Compose service with one replica only when needed, opens its ports only then, and serves no routes. " +
		"With --pool, it would take any task and open all ports."
}

// RemoveToken prepares the removal of a join token.
func (l *Leader) RemoveToken(_ context.Context, op api.Operation) (Change, error) {
	v := l.View()
	e, ok := v.Tokens.Get(op.Token)
	if !ok {
		return Change{}, api.NotFoundf("token", op.Token, v.Tokens.Keys())
	}
	return newChange("token "+op.Token+" removed", state.Item{state.Delete[state.Token](op.Token, e.Version)})
}

// deleteUnusedTokens returns the changes that delete unused join tokens created before a time. They
// pin an old root, and anyone who saw one could substitute another root in it.
func deleteUnusedTokens(v *state.View, before time.Time) state.Item {
	var item state.Item
	for id, e := range v.Tokens.All() {
		if e.Value.UsedBy == "" && e.Value.Made.Before(before) {
			item = append(item, state.Delete[state.Token](id, e.Version))
		}
	}
	return item
}

// tokenRetention is how long an expired join token is still listed.
const tokenRetention = 24 * time.Hour

// CollectExpired returns the changes that delete expired join tokens and expired node revocations.
func (l *Leader) CollectExpired(v *state.View) []state.Item {
	now := l.cfg.Now()
	var items []state.Item
	for id, e := range v.Tokens.All() {
		by, _ := v.Nodes.Get(e.Value.UsedBy)
		// A joining node may have to present its token again.
		if now.After(e.Value.Expires.Add(tokenRetention)) && !by.Value.Joining() {
			items = append(items, state.Item{state.Delete[state.Token](id, e.Version)})
		}
	}
	for id, e := range v.Removed.All() {
		if now.After(e.Value.Ends) {
			items = append(items, state.Item{state.Delete[state.Removed](id, e.Version)})
		}
	}
	return items
}

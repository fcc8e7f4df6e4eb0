package network

import (
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file interprets the rules of other firewalls, to tell an administrator's specific rules from a chain's default.

// maxJumps is the kernel's limit on nested chains.
const maxJumps = 16

type ruleAction int

const (
	actionNone ruleAction = iota // the rule only counts, logs or marks
	actionAccept
	actionReturn
	actionJump
	actionDrop
	actionReject
)

// ruleScope is how much traffic a rule matches.
type ruleScope int

const (
	scopeAll      ruleScope = iota
	scopeBroad              // limited only by protocol, packet type or rate
	scopeSpecific           // limited by anything else, such as an interface, address or port
)

type foreignRule struct {
	action ruleAction
	target string // of actionJump
	scope  ruleScope
}

var verdictActions = map[expr.VerdictKind]ruleAction{
	expr.VerdictAccept: actionAccept, expr.VerdictReturn: actionReturn, expr.VerdictDrop: actionDrop,
	expr.VerdictJump: actionJump, expr.VerdictGoto: actionJump,
}

func parseRule(r *nftables.Rule) (out foreignRule) {
	for i := 0; i < len(r.Exprs); i++ {
		switch e := r.Exprs[i].(type) {
		case *expr.Verdict:
			out.action, out.target = verdictActions[e.Kind], e.Chain
		case *expr.Reject:
			out.action = actionReject
		case *expr.Target:
			if e.Name == "REJECT" {
				out.action = actionReject
			}
		default:
			scope, length := matchScope(r.Exprs[i:])
			out.scope, i = max(out.scope, scope), i+length-1
		}
	}
	return out
}

// matchScope returns the scope of the match that exprs start with, and its number of expressions.
func matchScope(exprs []expr.Any) (scope ruleScope, length int) {
	switch e := exprs[0].(type) {
	case *expr.Counter, *expr.Log:
		return scopeAll, 1
	case *expr.Limit:
		return scopeBroad, 1
	case *expr.Match:
		switch e.Name {
		case "comment":
			return scopeAll, 1
		case "limit":
			return scopeBroad, 1
		}
	case *expr.Payload:
		if *e == *payloadTo(netProtocol, e.DestRegister) {
			return scopeBroad, 2
		}
	case *expr.Meta:
		if e.Key == expr.MetaKeyL4PROTO || e.Key == expr.MetaKeyPKTTYPE {
			return scopeBroad, 2
		}
		if e.Key == expr.MetaKeyNFPROTO && len(exprs) > 1 {
			c, ok := exprs[1].(*expr.Cmp)
			if ok && c.Op == expr.CmpOpEq && slices.Equal(c.Data, []byte{unix.NFPROTO_IPV4}) {
				return scopeAll, 2 // tasks use only IPv4
			}
		}
	}
	return scopeSpecific, 1
}

func (r foreignRule) denies() bool { return r.action == actionDrop || r.action == actionReject }

// isDefaultHandling reports whether a rule at the end of a chain only logs or refuses what the default would deny.
func (r foreignRule) isDefaultHandling() bool {
	if r.action == actionJump {
		return slices.Contains([]string{"ufw-after-logging-forward", "ufw-reject-forward", "ufw-track-forward"}, r.target)
	}
	return r.scope != scopeSpecific && (r.action == actionNone || r.action == actionReject)
}

// foreignTable reads the chains of another program's table.
type foreignTable struct {
	conn  *nftables.Conn
	table *nftables.Table
}

// rules returns the rules of a chain, or none if it cannot be read.
func (t foreignTable) rules(chain string) []*nftables.Rule {
	rules, _ := t.conn.GetRules(t.table, &nftables.Chain{Name: chain})
	return rules
}

// reachableRules returns the rules of a chain and of those that it leads to, apart from the chains in seen.
func (t foreignTable) reachableRules(chain string, seen map[string]bool) (all []*nftables.Rule) {
	seen[chain] = true
	for _, raw := range t.rules(chain) {
		all = append(all, raw)
		if r := parseRule(raw); r.action == actionJump && !seen[r.target] {
			all = append(all, t.reachableRules(r.target, seen)...)
		}
	}
	return all
}

// findEnd returns the index of the first rule that no packet gets past, or len(rules), and whether that rule denies.
// What DOCKER-USER denies is always the administrator's decision, not a default.
func (t foreignTable) findEnd(rules []*nftables.Rule, depth int) (end int, denies bool) {
	for i, raw := range rules {
		switch r := parseRule(raw); {
		case r.scope != scopeAll || r.action == actionNone:
		case r.action != actionJump:
			return i, r.denies()
		case r.target != dockerUserChain && depth < maxJumps:
			if _, denies := t.findEnd(t.rules(r.target), depth+1); denies {
				return i, true
			}
		}
	}
	return len(rules), false
}

// findDefault returns the index at which a chain's default handling begins, and whether a final rule denies.
func (t foreignTable) findDefault(rules []*nftables.Rule) (start int, denies bool) {
	start, denies = t.findEnd(rules, 0)
	for start > 0 && parseRule(rules[start-1]).isDefaultHandling() {
		start--
	}
	return start, denies
}

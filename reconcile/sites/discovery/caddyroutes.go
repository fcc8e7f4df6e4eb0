package discovery

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// This file follows a request through a site block of Caddy, to find its upstream.

// caddyOrder has the directives that can lead to an upstream, in the order in which Caddy runs them.
var caddyOrder = map[string]int{"handle": 1, "handle_path": 1, "route": 2, "reverse_proxy": 3, "php_fastcgi": 4}

// chance is how likely a request meets a matcher.
type chance int

const (
	never chance = iota
	unlikely
	likely
	always
)

// caddyMatchers has the conditions of the named matchers of each enclosing block, outermost first.
type caddyMatchers []map[string][]directive

// with adds the matchers that a block defines.
func (outer caddyMatchers) with(block []directive) caddyMatchers {
	own := map[string][]directive{}
	for _, d := range block {
		if strings.HasPrefix(d.name, "@") {
			own[d.name] = conditionsOf(d)
		}
	}
	return append(slices.Clip(outer), own)
}

// find returns the conditions of a directive's first argument, or nil if that is no matcher.
func (outer caddyMatchers) find(token string) []directive {
	if strings.HasPrefix(token, "/") {
		return []directive{{name: "path", args: []string{token}}}
	}
	for _, defined := range slices.Backward(outer) {
		if conditions := defined[token]; conditions != nil {
			return conditions
		}
	}
	return nil
}

// conditionsOf returns what follows the name of a matcher or "not", on its line or in a block.
func conditionsOf(d directive) []directive {
	if len(d.args) == 0 {
		return d.block
	}
	return []directive{{name: d.args[0], args: d.args[1:], block: d.block}}
}

// maxCaddySteps limits the directives and conditions that are visited for one host.
const maxCaddySteps = 20_000

// caddyRequest is a GET request without headers.
type caddyRequest struct {
	host, path string
	atLeast    chance // for a matcher to count as met
	steps      int
}

func caddyUpstream(site []directive, to address) address {
	for _, atLeast := range []chance{likely, unlikely} {
		r := caddyRequest{host: to.host, path: cmp.Or(to.path, "/"), atLeast: atLeast}
		proxy := r.findProxy(directive{block: site}, nil)
		if proxy == nil {
			continue
		}
		first := proxy.arg(count(strings.IndexAny(proxy.arg(0), "@/*") == 0)) // after its matcher
		isHTTP := proxy.name == "reverse_proxy" && findFirst(proxy.block, "transport").arg(0) != "fastcgi"
		return upstreamAt(cmp.Or(first, findFirst(proxy.block, "to").arg(0)), isHTTP)
	}
	return address{}
}

// findProxy returns the directive that passes the request on, or nil.
func (r *caddyRequest) findProxy(parent directive, outer caddyMatchers) *directive {
	if r.steps += len(parent.block); r.steps > maxCaddySteps {
		return nil
	}
	matchers := outer.with(parent.block)
	handlers := slices.DeleteFunc(slices.Clone(parent.block), func(d directive) bool { return caddyOrder[d.name] == 0 })
	if parent.name != "route" { // which keeps the order of the file
		rank := func(d directive) int { return 2*caddyOrder[d.name] + count(matchers.find(d.arg(0)) == nil) }
		slices.SortStableFunc(handlers, func(a, b directive) int { return rank(a) - rank(b) })
	}
	isHandled := false // only one handle block applies
	for _, d := range handlers {
		isHandle := strings.HasPrefix(d.name, "handle")
		met := r.meetsAll(matchers.find(d.arg(0)))
		if met < r.atLeast || isHandle && isHandled {
			continue
		}
		if !isHandle && d.name != "route" {
			return &d
		}
		if proxy := r.findProxy(d, matchers); proxy != nil {
			return proxy
		}
		isHandled = isHandled || isHandle && met == always
	}
	return nil
}

// meetsAll evaluates a matcher. Conditions of one kind are alternatives, except for negations.
func (r *caddyRequest) meetsAll(conditions []directive) chance {
	byKind := map[string]chance{"not": always}
	for _, c := range conditions {
		if r.steps += 1 + len(c.args); r.steps > maxCaddySteps {
			return never
		}
		if c.name == "not" {
			byKind[c.name] = min(byKind[c.name], always-r.meetsAll(conditionsOf(c)))
		} else {
			byKind[c.name] = max(byKind[c.name], r.meets(c))
		}
	}
	met := always
	for _, c := range conditions {
		met = min(met, byKind[c.name])
	}
	return met
}

func (r *caddyRequest) meets(condition directive) chance {
	matches := func(value string) chance {
		for _, pattern := range condition.args {
			if isMatch, _ := path.Match(strings.ToLower(pattern), strings.ToLower(value)); isMatch || pattern == "*" {
				return always
			}
		}
		return never
	}
	switch condition.name {
	case "host":
		return matches(r.host)
	case "path":
		return matches(r.path)
	case "method":
		return matches("GET")
	case "header", "query":
		return never
	case "remote_ip", "client_ip", "protocol":
		return likely
	}
	return unlikely
}

package routes

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Rule is a route's own settings, or a named access rule that applies to it.
type Rule struct {
	manifest.AccessRule
	Name  string // empty for the route's own settings
	Stack string // that defines it
}

// ruleIndex holds the applied access rules by source and name. It is filled on first use.
type ruleIndex struct{ rules map[[2]string][]Rule }

func (x *ruleIndex) find(v *state.View, source, name string) []Rule {
	if x.rules == nil {
		x.rules = map[[2]string][]Rule{}
		for stack, e := range v.Stacks.All() {
			defined := lookup.Release(v, e.Value.Applied).Stack.AccessRules
			for _, name := range state.Keys(defined) {
				key := [2]string{e.Value.Source, name}
				x.rules[key] = append(x.rules[key], Rule{defined[name], name, stack})
			}
		}
	}
	if found := x.rules[[2]string{source, name}]; len(found) > 0 {
		return found
	}
	base, _, _ := strings.Cut(source, "#") // a preview also has the rules of its source
	return x.rules[[2]string{base, name}]
}

// Rules returns the route's own settings, followed by its named rules. If several stacks define a name, as while a
// rule moves between them, all of those rules apply. A route with an undefined rule must admit nobody.
func (r Route) Rules() (rules []Rule, undefined []string) {
	rules = []Rule{{AccessRule: r.OwnRule(), Stack: r.Stack}}
	for _, name := range r.Access {
		found := r.rules.find(r.view, lookup.Stack(r.view, r.Stack).Source, name)
		rules = append(rules, found...)
		if len(found) == 0 {
			undefined = append(undefined, name)
		}
	}
	return rules, undefined
}

// Helper is a service that the proxy calls for a rule.
type Helper struct {
	Key     string // forwardAuth or errorPages
	Name    string // as the rule has it
	Port    uint16
	Service endpoints.Service // has no Manifest if it is not deployed, or the route may not use it
}

// Values of Helper.Key.
const (
	ForwardAuthKey = "forwardAuth"
	ErrorPagesKey  = "errorPages"
)

// Helpers returns the services of one of the route's rules.
func (r Route) Helpers(rule *Rule, o endpoints.Observer) (all []Helper) {
	if a := rule.ForwardAuth; a != nil {
		all = append(all, Helper{Key: ForwardAuthKey, Name: a.Service, Port: a.Port})
	}
	if f := rule.Filters; f != nil && f.ErrorPages != nil {
		all = append(all, Helper{Key: ErrorPagesKey, Name: f.ErrorPages.Service, Port: f.ErrorPages.Port})
	}
	for i, h := range all {
		if rule.Name != "" { // its stack offers the service, so no shared network is needed
			all[i].Service = endpoints.Find(r.view, o, state.ServiceKey(rule.Stack, h.Name))
		} else if s, ok := r.helper(r.view, o, h.Name); ok {
			all[i].Service = s
		}
	}
	return all
}

// AllHelpers returns the services of all of the route's rules.
func (r Route) AllHelpers(o endpoints.Observer) (all []Helper) {
	if r.ForwardAuth == nil && r.Filters == nil && len(r.Access) == 0 {
		return nil
	}
	rules, _ := r.Rules()
	for i := range rules {
		all = append(all, r.Helpers(&rules[i], o)...)
	}
	return all
}

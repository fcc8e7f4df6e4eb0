package forecast

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// serviceGuardWarnings warns about the protections that the update of a service drops. next may be nil.
func serviceGuardWarnings(v *state.View, stack string, next *manifest.Service) (warnings []state.Reason) {
	if next == nil {
		return nil
	}
	key := state.ServiceKey(stack, next.Name)
	svc, _ := v.Services.Get(key)
	was := v.ServiceSpec(svc.Value.Target)
	warn := func(isLoosened bool, setting, effect string) {
		if isLoosened {
			warnings = append(warnings, plan.Reasonf(ReasonLoosened, "Loosens %s of %s: %s", setting, key, effect))
		}
	}
	warn(next.SkipsCheckpoints && !was.SkipsCheckpoints, "checkpoint", "a new image starts without a copy of the data")
	for _, old := range was.Routes {
		at := slices.IndexFunc(next.Routes, func(r manifest.Route) bool { return r.Host == old.Host && r.Path == old.Path })
		if at < 0 {
			continue
		}
		route := &next.Routes[at]
		url := route.Host + route.Path
		hasLogin := func(r *manifest.Route) bool { return r.BasicAuth != "" || r.ForwardAuth != nil }
		if addsRule := len(route.Access) > len(old.Access); !addsRule { // otherwise the rule may have the same settings
			warn(len(old.AllowFrom) > 0 && len(route.AllowFrom) == 0, "allowFrom", url+" accepts other addresses")
			warn(hasLogin(&old) && !hasLogin(route), "the login", url+" no longer asks for it")
		}
		warn(old.TLS.Mode != manifest.TLSOff && route.TLS.Mode == manifest.TLSOff, "tls", url+" is served without encryption")
	}
	return warnings
}

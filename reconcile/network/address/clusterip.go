package address

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ClusterIPs returns [state.Stack.ClusterIPs] for an applied release. An address that the release lacks stays while a
// service has its frontend, because clients still use it, and a rollback needs it again.
func (a *VIPAllocator) ClusterIPs(v *state.View, st *state.Stack, applied *manifest.Stack) (out []state.ClusterIP) {
	var wanted []state.ClusterIP
	for i := 0; i < len(applied.ClusterIPs) && len(applied.Networks) > 0; i++ {
		wanted = append(wanted, state.ClusterIP{Name: applied.ClusterIPs[i], Network: applied.Networks[0].Name})
	}
	for _, ip := range st.ClusterIPs {
		if indexOf(wanted, ip) >= 0 || len(servicesBehind(v, st.Name, ip)) > 0 {
			out = append(out, ip)
		}
	}
	for _, ip := range wanted {
		if indexOf(out, ip) >= 0 {
			continue
		}
		ip.Addr = existingAddress(v, st.Name, ip)
		if ip.Addr == "" || hasAddress(out, ip.Addr) {
			ip.Addr = a.allocate(v, ip.Name+" "+ip.Network)
		}
		if ip.Addr != "" {
			out = append(out, ip)
		}
	}
	return out
}

func indexOf(all []state.ClusterIP, ip state.ClusterIP) int {
	return slices.IndexFunc(all, func(o state.ClusterIP) bool { return o.Name == ip.Name && o.Network == ip.Network })
}

func hasAddress(all []state.ClusterIP, addr string) bool {
	return slices.ContainsFunc(all, func(ip state.ClusterIP) bool { return ip.Addr == addr })
}

// existingAddress returns the address that clients already know for a Service, as when it moves between stacks, or "".
func existingAddress(v *state.View, stack string, ip state.ClusterIP) string {
	for _, e := range v.Stacks.All() {
		if i := indexOf(e.Value.ClusterIPs, ip); i >= 0 {
			return e.Value.ClusterIPs[i].Addr
		}
	}
	return formerVIP(v, stack, ip)
}

// formerVIP returns the virtual IP of the only service behind a frontend, or "". Before log format 8, the frontend's
// name resolved to it.
func formerVIP(v *state.View, stack string, ip state.ClusterIP) string {
	if behind := servicesBehind(v, stack, ip); len(behind) == 1 {
		return behind[0].VIPs[ip.Network]
	}
	return ""
}

// servicesBehind returns the services of a stack whose target or stable spec has the frontend of a cluster IP.
func servicesBehind(v *state.View, stack string, ip state.ClusterIP) (out []*state.Service) {
	hasFrontend := func(hash string) bool {
		f := v.ServiceSpec(hash).Frontend(ip.Name)
		return f != nil && !f.Headless
	}
	for key, e := range v.Services.Below(stack + "/") {
		if e.Value.VIPs[ip.Network] != "" && (hasFrontend(e.Value.Target) || hasFrontend(e.Value.Stable)) {
			out = append(out, &v.Services.Ref(key).Value)
		}
	}
	return out
}

// isClusterIP reports whether a frontend has taken over the virtual IP of a service.
func isClusterIP(v *state.View, service, vip string) bool {
	return hasAddress(lookup.Stack(v, lookup.StackName(service)).ClusterIPs, vip)
}

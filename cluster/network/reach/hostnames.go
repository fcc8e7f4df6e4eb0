package reach

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (m *Manager) hostNames(services []endpoints.Service, nodeAddr string) map[string]string {
	byTask := map[string]string{}
	for i := range m.pass.Assigned {
		if a := &m.pass.Assigned[i]; a.Spec.NetworkMode == "host" && a.Spec.DNS.Network == "" {
			byTask[a.ID] = m.hostNameLines(a, services, nodeAddr)
		}
	}
	return byTask
}

// hostNameLines returns the lines for the services of a task's stack. extra_hosts win over services.
func (m *Manager) hostNameLines(a *converge.Assignment, services []endpoints.Service, nodeAddr string) string {
	isUnusable := func(name string) bool {
		isOverridden := slices.ContainsFunc(a.Spec.ExtraHosts, func(e string) bool {
			return strings.HasPrefix(e, name+"=")
		})
		return isOverridden || name == "localhost" || strings.ContainsAny(name, " \t\r\n#")
	}
	var b strings.Builder
	for _, s := range services {
		name, isOwnStack := strings.CutPrefix(s.Key, a.Stack+"/")
		if !isOwnStack || s.Manifest.NetworkMode != "" || len(s.Manifest.Networks) == 0 {
			continue
		}
		id := s.Manifest.Networks[0].Network
		all := slices.DeleteFunc(append([]string{name, name + "." + a.Stack}, endpoints.Aliases(s.Manifest, id)...), isUnusable)
		if !s.Manifest.HasNameOn(id) {
			all = slices.DeleteFunc(all, func(own string) bool { return own == name })
		}
		addrs := endpoints.Addrs(m.localBackends(s), id)
		if node, err := netip.ParseAddr(m.publisherAddr(s, nodeAddr)); len(addrs) == 0 && err == nil && publishesOwnPorts(s) {
			addrs = []netip.Addr{node}
		}
		for i := 0; len(all) > 0 && i < len(addrs); i++ {
			fmt.Fprintf(&b, "%s\t%s\n", addrs[i], strings.Join(all, " "))
		}
	}
	return b.String()
}

// publisherAddr returns the address of a node that opens the published ports of a service without a local task.
func (m *Manager) publisherAddr(s endpoints.Service, nodeAddr string) string {
	if !m.pass.View.IsSecondaryFor(m.cfg.Node, s.Manifest) {
		return nodeAddr
	}
	for id, e := range m.pass.View.Nodes.All() {
		if e.Value.Gone == nil && !e.Value.Joining() && !e.Value.OutsidePool && !m.pass.View.IsSecondary(id) {
			return e.Value.Addr
		}
	}
	return ""
}

// localBackends returns the tasks on this node that take traffic, or else those that are about to be created: they
// have their addresses, and may start together with the client.
func (m *Manager) localBackends(s endpoints.Service) []endpoints.Task {
	local := endpoints.Filter(s.Tasks, func(t endpoints.Task) bool { return t.Node == m.cfg.Node })
	if serving := endpoints.Resolve(local); len(serving) > 0 {
		return serving
	}
	return endpoints.Filter(local, func(t endpoints.Task) bool {
		return t.Desired == state.DesiredRun && m.pass.Reports[t.ID].Attempt == 0
	})
}

// publishesOwnPorts reports whether every node's address stands in for the service, through the routing mesh.
func publishesOwnPorts(s endpoints.Service) bool {
	return s.Balanced && len(s.Manifest.Ports) > 0 && !slices.ContainsFunc(s.Manifest.Ports, func(p manifest.Port) bool {
		return p.Published != p.Target || p.Mode != "" || p.HostIP != ""
	})
}

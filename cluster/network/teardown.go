package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/vishvananda/netlink"
)

// Teardown removes our rules from our table and from foreign chains, and removes pinned namespaces, links, routes and
// the keeper's files. It restores the sysctls, except IP forwarding if other programs now use it. The overlay key
// stays, because other nodes identify this node by it. Stop all tasks first. Teardown continues after errors and
// returns them all.
func (m *Manager) Teardown(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var errs []error
	note := func(err error) {
		if err != nil {
			errs = append(errs, err)
		}
	}
	pinned, err := m.listPins()
	note(err)
	for _, task := range pinned {
		note(m.unpin(task))
	}
	m.peers, m.peersSet, m.peersApplied = nil, false, false
	note(m.applyOverlay(true))
	note(m.deleteAllLinks())
	note(m.Sync(ctx))
	note(m.closeForwarding())
	note(m.removeZone(ctx))
	note(m.deleteTable())
	note(m.teardownIPv6())
	note(m.writeProxyTable(nil))
	m.proxyPorts = proxyPorts{}
	m.policy = policyState{}
	note(m.applyGuard())
	note(m.restoreSysctls())
	note(m.forgetForwarding())
	if err := os.Remove(m.NamesFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
		note(fmt.Errorf("remove the DNS table: %w", err))
	}
	if err := os.RemoveAll(m.pins()); err != nil {
		note(fmt.Errorf("remove pinned network namespaces: %w", err))
	}
	m.networks, m.veths, m.services, m.servicesSet, m.have = map[string]bridge{}, map[string][]string{}, nil, false, nil
	m.balancing, m.balancingApplied, m.paths = Balancing{}, false, nil
	m.balancingSet.Store(false)
	m.names, m.namesSet, m.written = Names{}, false, nil
	return errors.Join(errs...)
}

// deleteAllLinks deletes the host's ends of all endpoints, also of those that were being deleted, then the bridges.
func (m *Manager) deleteAllLinks() error {
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list the host's links: %w", err)
	}
	var errs []error
	var veths []string
	for _, l := range links {
		name, named := l.Attrs().Name, l.Attrs().Alias
		ours := named == "" || strings.HasPrefix(named, m.cfg.Name+" ") // no alias: its creation was interrupted
		if l.Type() == "veth" && ours && strings.HasPrefix(name, m.cfg.Name+"-v") {
			veths = append(veths, name)
		} else if l.Type() == "bridge" && ours && strings.HasPrefix(name, m.bridgePrefix()) {
			if err := netlink.LinkDel(l); err != nil && !gone(err) {
				errs = append(errs, fmt.Errorf("delete bridge %s: %w", name, err))
			}
		}
	}
	return errors.Join(append(errs, awaitOrDelete(veths, linkGrace))...)
}

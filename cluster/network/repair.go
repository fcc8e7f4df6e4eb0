package network

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
)

// RepairLinks attaches a running task again if another program has broken one of its links. It returns what was wrong,
// or "". A task that manages its own routing gets only the host's ends repaired.
func (m *Manager) RepairLinks(ctx context.Context, e Endpoint) (problem string, err error) {
	plans, err := m.plan(e)
	if err != nil || !m.pinned(e.Task) {
		return "", err
	}
	m.mu.Lock()
	known := slices.Clone(m.veths[e.Task])
	m.mu.Unlock()
	if slices.ContainsFunc(plans, func(p wiring) bool { return !slices.Contains(known, p.host) }) {
		return "", nil // it was attached with other interfaces, which must stay until it is replaced
	}
	if problem, err = findBrokenHostEnd(plans); err != nil {
		return "", err
	}
	if e.OwnRouting {
		if problem == "" {
			return "", nil
		}
		return problem, m.fixHostEnds(e.Task, plans)
	}
	if problem == "" {
		err = inNamespace(m.pin(e.Task), false, func(_, _ *os.File) (err error) {
			problem, err = findBrokenTaskEnd(plans)
			return err
		})
	}
	if problem != "" {
		_, err = m.Attach(ctx, e)
	}
	return problem, err
}

func findBrokenHostEnd(plans []wiring) (problem string, err error) {
	for _, p := range plans {
		switch l, err := queryLink(p.host); {
		case gone(err):
			return "its link to network " + p.Network + " was deleted", nil
		case err != nil:
			return "", fmt.Errorf("find link %s: %w", p.host, err)
		case l.Attrs().Flags&net.FlagUp == 0 || l.Attrs().MasterIndex != p.bridge.index:
			return "its link to network " + p.Network + " was disconnected", nil
		}
	}
	return "", nil
}

// findBrokenTaskEnd runs in the task's namespace.
func findBrokenTaskEnd(plans []wiring) (problem string, err error) {
	for _, p := range plans {
		l, err := queryLink(p.Name)
		if err != nil {
			return "", fmt.Errorf("find link %s: %w", p.Name, err)
		}
		addrs, err := dumpAll(func() ([]netip.Prefix, error) { return queryAddresses(l.Attrs().Index) })
		if err != nil {
			return "", fmt.Errorf("list the addresses of %s: %w", p.Name, err)
		}
		if l.Attrs().Flags&net.FlagUp == 0 {
			return "its interface " + p.Name + " was down", nil
		}
		if !slices.Contains(addrs, p.prefix) {
			return "its interface " + p.Name + " had lost its address", nil
		}
	}
	return "", nil
}

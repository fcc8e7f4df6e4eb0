package network

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
)

// Forwarding selects how a node treats the host's forward rules and the traffic that is not its own.
type Forwarding string

// The default is ForwardingStrict, or ForwardingRouter on a node that a release without these modes set up.
const (
	// ForwardingStrict applies the host's forward rules first. If gitopsd turned on IP forwarding, the host does not
	// route between its own interfaces.
	ForwardingStrict Forwarding = "strict"
	// ForwardingRouter applies the host's forward rules first, and lets the host route.
	ForwardingRouter Forwarding = "router"
	// forwardingLegacy is a former mode, which now means ForwardingRouter.
	forwardingLegacy Forwarding = "legacy"
)

// Validate returns an error unless f is a known mode or empty.
func (f Forwarding) Validate() error {
	if !slices.Contains([]Forwarding{"", ForwardingStrict, ForwardingRouter, forwardingLegacy}, f) {
		return fmt.Errorf("unknown forwarding mode %q: use strict or router", f)
	}
	return nil
}

const uplinkSet = "uplinks" // the host's interfaces, between which nothing is routed

func (m *Manager) forwardingFile() string {
	return filepath.Join(m.cfg.StateDir, "forwarding-"+m.cfg.Name)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// readDefaultForwarding returns the recorded default. Without a record, traces of an earlier run mean an upgrade.
func (m *Manager) readDefaultForwarding() (mode Forwarding, isRecorded bool) {
	data, _ := os.ReadFile(m.forwardingFile())
	if mode = Forwarding(data); mode != "" && mode.Validate() == nil {
		return mode, true
	}
	_, noTable := new(nftables.Conn).ListTableOfFamily(m.cfg.Name, nftables.TableFamilyIPv4)
	if noTable == nil || exists(m.keyFile()) || exists(m.savedSysctlsFile()) {
		return ForwardingRouter, false
	}
	return ForwardingStrict, false
}

// forwarding returns the mode in force. The first call records the default, so it must precede any other trace.
func (m *Manager) forwarding() Forwarding {
	m.recordForwarding.Do(func() {
		var isRecorded bool
		if m.defaultForwarding, isRecorded = m.readDefaultForwarding(); isRecorded {
			return
		}
		err := os.MkdirAll(m.cfg.StateDir, 0o700)
		if err == nil {
			err = replaceFile(m.forwardingFile(), []byte(m.defaultForwarding))
		}
		if err != nil {
			m.log.Warn("failed to save the forwarding mode; pass --forwarding to keep it",
				"mode", m.defaultForwarding, "error", err)
		}
	})
	if mode := cmp.Or(m.cfg.Forwarding, m.defaultForwarding); mode != forwardingLegacy {
		return mode
	}
	return ForwardingRouter
}

// forgetForwarding removes the record, unless the overlay key would then be mistaken for the trace of an upgrade.
func (m *Manager) forgetForwarding() error {
	if exists(m.keyFile()) {
		return nil
	}
	if err := os.Remove(m.forwardingFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove the forwarding mode: %w", err)
	}
	return nil
}

// findUplinks returns the host's connections to other machines if gitopsd turned on IP forwarding, and otherwise
// none. VPNs and the bridges of containers and virtual machines are left out, so those work whenever they start.
func (m *Manager) findUplinks(links []netlink.Link) (uplinks []netlink.Link) {
	record, _ := m.readSavedSysctls() // Teardown reports an unreadable record
	if _, isOurs := record.Sysctls[forwardKey]; !isOurs {
		return nil
	}
	isWired := func(l netlink.Link) bool {
		if l.Type() == "veth" { // the interface of a system container
			return l.Attrs().MasterIndex == 0 && slices.Contains(record.Links, l.Attrs().Name)
		}
		return slices.Contains([]string{"device", "bond", "team", "vlan", "macvlan", "ipvlan"}, l.Type())
	}
	wiredMasters := map[int]bool{}
	for _, l := range links {
		wiredMasters[l.Attrs().MasterIndex] = wiredMasters[l.Attrs().MasterIndex] || isWired(l)
	}
	for _, l := range links {
		name := l.Attrs().Name
		if (isWired(l) || wiredMasters[l.Attrs().Index]) && name != "lo" && !strings.HasPrefix(name, m.cfg.Name+"-") {
			uplinks = append(uplinks, l)
		}
	}
	return uplinks
}

// uplinkRules end the forward chain.
func uplinkRules() []ruleSpec {
	return []ruleSpec{
		{text: "a port forward of the host: accept", exprs: join(ctBits(expr.CtKeySTATUS, ctDNAT), accept())},
		{text: "between the host's interfaces: drop", exprs: join(
			[]expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}}, inSet(uplinkSet),
			[]expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}}, inSet(uplinkSet), drop())},
	}
}

func (m *Manager) specUplinks(spec *tableSpec) {
	spec.sets = append(spec.sets, setSpec{name: uplinkSet, set: ifnameSet()})
	for _, l := range m.uplinks {
		name := ifname(l.Attrs().Name)
		spec.add(uplinkSet, nftables.SetElement{Key: name})
		if l.Type() == "bridge" { // with br_netfilter, bridged frames pass the forward hook too
			spec.add(pairSet, nftables.SetElement{Key: slices.Concat(name, name)})
		}
	}
}

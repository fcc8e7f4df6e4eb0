package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
)

// firewalld rebuilds its table at each reload, and from version 2.2 on nobody else may change it. So the node's
// interfaces get a permanent zone, and a policy that admits traffic to it. Our own table does the filtering.

const (
	firewalldTable   = "firewalld"
	firewalldTimeout = 2 * time.Minute
	firewalldRetry   = 10 * time.Minute
	// firewalldNameConflict is the exit code of firewall-cmd for an object that exists.
	firewalldNameConflict = 26

	zoneXML = `<zone target="ACCEPT"><short>gitopsd</short><description>Task networks of gitopsd</description>` +
		`<interface name="%s+"/><interface name="%s"/></zone>`
	// The priority puts the policy after those of the administrator.
	policyXML = `<policy priority="32000" target="ACCEPT"><short>gitopsd</short>` +
		`<ingress-zone name="ANY"/><egress-zone name="%s"/></policy>`
)

func (m *Manager) firewalldZone() string   { return "gitopsd-" + m.cfg.Name }
func (m *Manager) firewalldPolicy() string { return "to-gitopsd-" + m.cfg.Name }

// firewalldRecord exists while firewalld may have our zone.
func (m *Manager) firewalldRecord() string {
	return filepath.Join(m.cfg.StateDir, "firewalld-"+m.cfg.Name)
}

// firewalldTableOf returns firewalld's table, or nil if firewalld does not run in this network namespace.
func firewalldTableOf(chains []*nftables.Chain) *nftables.Table {
	if i := slices.IndexFunc(chains, func(c *nftables.Chain) bool { return c.Table.Name == firewalldTable }); i >= 0 {
		return chains[i].Table
	}
	return nil
}

// wantsZone reports whether the node should configure firewalld. It leaves the decision to an administrator who has
// put the bridges in a zone.
func (m *Manager) wantsZone(conn *nftables.Conn, table *nftables.Table) bool {
	_, err := exec.LookPath("firewall-cmd")
	return err == nil && table != nil && !m.isConfiguredIn(conn, table)
}

// ensureZone configures firewalld if that is needed, and reports whether it tried. After a failure it waits, because
// each attempt may reload the firewall.
func (m *Manager) ensureZone(ctx context.Context, conn *nftables.Conn, table *nftables.Table) bool {
	if time.Since(m.zoneTried) < firewalldRetry || !m.wantsZone(conn, table) {
		return false
	}
	m.zoneTried = time.Now()
	if m.zoneErr = m.addZone(ctx); m.zoneErr != nil {
		m.log.Warn("failed to configure firewalld", "error", m.zoneErr)
	} else {
		m.log.Info("configured firewalld for the task networks")
	}
	return true
}

func (m *Manager) addZone(ctx context.Context) error {
	if err := os.MkdirAll(m.cfg.StateDir, 0o700); err != nil {
		return err
	}
	if err := replaceFile(m.firewalldRecord(), nil); err != nil {
		return err
	}
	if m.cfg.Temporary {
		return firewallCmd(ctx, "--zone=trusted", "--add-interface="+m.bridgePrefix()+"+")
	}
	for _, object := range []struct{ kind, name, xml string }{
		{"zone", m.firewalldZone(), fmt.Sprintf(zoneXML, m.bridgePrefix(), m.overlayLink())},
		{"policy", m.firewalldPolicy(), fmt.Sprintf(policyXML, m.firewalldZone())},
	} {
		file := filepath.Join(m.cfg.StateDir, object.kind+".xml")
		if err := replaceFile(file, []byte(object.xml)); err != nil {
			return err
		}
		err := firewallCmd(ctx, "--permanent", "--new-"+object.kind+"-from-file="+file, "--name="+object.name)
		_ = os.Remove(file) // the next attempt replaces it
		if exit := new(exec.ExitError); err != nil && (!errors.As(err, &exit) || exit.ExitCode() != firewalldNameConflict) {
			return err
		}
	}
	// A reload with a broken configuration would leave the host with firewalld's emergency rules.
	if err := firewallCmd(ctx, "--check-config"); err != nil {
		return err
	}
	return firewallCmd(ctx, "--reload")
}

// removeZone removes what addZone added. It does not reload firewalld: the zone has no interfaces left.
func (m *Manager) removeZone(ctx context.Context) error {
	if !exists(m.firewalldRecord()) {
		return nil
	}
	var err error
	if m.cfg.Temporary {
		err = firewallCmd(ctx, "--zone=trusted", "--remove-interface="+m.bridgePrefix()+"+")
	} else {
		policyErr := firewallCmd(ctx, "--permanent", "--delete-policy="+m.firewalldPolicy())
		zoneErr := firewallCmd(ctx, "--permanent", "--delete-zone="+m.firewalldZone())
		// Otherwise a new installation would take the zone that is still active for the administrator's.
		interfaceErr := firewallCmd(ctx, "--zone="+m.firewalldZone(), "--remove-interface="+m.bridgePrefix()+"+",
			"--remove-interface="+m.overlayLink())
		err = errors.Join(policyErr, zoneErr, interfaceErr)
	}
	if err != nil {
		m.log.Warn("failed to remove the zone from firewalld; it has no effect without gitopsd", "error", err)
	}
	return os.Remove(m.firewalldRecord())
}

func firewallCmd(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, firewalldTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "firewall-cmd", args...).CombinedOutput(); err != nil {
		line, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		return fmt.Errorf("firewall-cmd %s: %w: %s", strings.Join(args, " "), err, line)
	}
	return nil
}

package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/gitopsd/gitopsd/cluster/keeper/tunnel"
)

// This file manages the overlay key and configures WireGuard, in the kernel or in the keeper.

func (m *Manager) keyFile() string { return filepath.Join(m.cfg.StateDir, "overlay.key") }

// TunnelFile returns the path of the keeper's userspace WireGuard configuration. The file exists only while it is
// needed, on a kernel without WireGuard.
func (m *Manager) TunnelFile() string { return filepath.Join(m.cfg.RunDir, "tunnel.json") }

func parseKey(text string) (wgtypes.Key, error) {
	if text == "" {
		return wgtypes.Key{}, errors.New("the key is empty")
	}
	return wgtypes.ParseKey(text)
}

// PublicKey returns this node's public key in base64, which other nodes need as [Peer.Key]. The first call generates
// the private key, which never leaves StateDir. A node has a key with every overlay, so that a cluster can switch
// overlays.
func (m *Manager) PublicKey() (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key, err := m.privateKey()
	if err != nil {
		return "", err
	}
	return key.PublicKey().String(), nil
}

// privateKey reads this node's key, or generates it.
func (m *Manager) privateKey() (wgtypes.Key, error) {
	data, err := os.ReadFile(m.keyFile())
	if errors.Is(err, os.ErrNotExist) {
		return m.newKey()
	}
	if err != nil {
		return wgtypes.Key{}, fmt.Errorf("read the overlay key: %w", err)
	}
	key, err := wgtypes.ParseKey(strings.TrimSpace(string(data)))
	if err != nil { // err is omitted, so that no error can reveal the key
		return wgtypes.Key{}, fmt.Errorf("invalid overlay key in %s; remove the file and restart to generate a new one",
			m.keyFile())
	}
	return key, nil
}

func (m *Manager) newKey() (wgtypes.Key, error) {
	m.forwarding() // a key without a recorded mode would look like an upgrade
	key, err := wgtypes.GeneratePrivateKey()
	if err == nil {
		err = os.MkdirAll(m.cfg.StateDir, 0o700)
	}
	if err == nil {
		err = replaceFile(m.keyFile(), []byte(key.String()+"\n"))
	}
	if err != nil {
		return wgtypes.Key{}, fmt.Errorf("generate the overlay key: %w", err)
	}
	return key, nil
}

// RotateKey replaces this node's key and returns the new public key. Until a peer has the new key, the two cannot reach
// each other's tasks. Excluding a removed node needs no rotation, because there is no shared key: call
// [Manager.SetPeers] without it.
func (m *Manager) RotateKey(ctx context.Context) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key, err := m.newKey()
	if err != nil {
		return "", err
	}
	if len(m.peers) > 0 {
		err = m.applyOverlay(true)
		m.peersApplied = err == nil
	}
	return key.PublicKey().String(), err
}

// endpoint is where a peer's packets go to.
func (m *Manager) endpoint(p Peer) netip.AddrPort { return netip.AddrPortFrom(p.Addr, m.cfg.Port) }

func unmapped(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// configureKernelWireGuard configures the kernel's WireGuard device. It leaves correct peers untouched, so their
// sessions continue.
func (m *Manager) configureKernelWireGuard() error {
	fail := func(err error) error { return fmt.Errorf("configure WireGuard on %s: %w", m.overlayLink(), err) }
	key, err := m.privateKey()
	if err != nil {
		return err
	}
	c, err := wgctrl.New()
	if err != nil {
		return fail(err)
	}
	defer c.Close()
	dev, err := c.Device(m.overlayLink())
	if err != nil {
		return fail(err)
	}
	var change wgtypes.Config
	if dev.PrivateKey != key {
		change.PrivateKey = &key
	}
	if port := int(m.cfg.Port); dev.ListenPort != port {
		change.ListenPort = &port
	}
	have := map[wgtypes.Key]wgtypes.Peer{}
	for _, p := range dev.Peers {
		have[p.PublicKey] = p
	}
	keepalive := tunnel.Keepalive
	for _, p := range m.peers {
		public, _ := parseKey(p.Key) // validated by accept
		was, known := have[public]
		delete(have, public)
		if known && was.Endpoint != nil && unmapped(was.Endpoint.AddrPort()) == m.endpoint(p) &&
			was.PersistentKeepaliveInterval == keepalive && sameRanges(was.AllowedIPs, p.allowed()) {
			continue
		}
		var allowed []net.IPNet
		for _, r := range p.allowed() {
			allowed = append(allowed, *ipNet6(r))
		}
		change.Peers = append(change.Peers, wgtypes.PeerConfig{
			PublicKey: public, Endpoint: net.UDPAddrFromAddrPort(m.endpoint(p)), PersistentKeepaliveInterval: &keepalive,
			ReplaceAllowedIPs: true, AllowedIPs: allowed,
		})
	}
	for public := range have {
		// Remove first, because another peer may now have its AllowedIPs.
		change.Peers = slices.Insert(change.Peers, 0, wgtypes.PeerConfig{PublicKey: public, Remove: true})
	}
	if change.PrivateKey == nil && change.ListenPort == nil && len(change.Peers) == 0 {
		return nil
	}
	if err := c.ConfigureDevice(m.overlayLink(), change); err != nil {
		return fail(err)
	}
	return nil
}

// sameRanges compares two lists of AllowedIPs, ignoring their order.
func sameRanges(have []net.IPNet, want []netip.Prefix) bool {
	var all []netip.Prefix
	for i := range have {
		all = append(all, anyPrefixOf(&have[i]))
	}
	slices.SortFunc(all, netip.Prefix.Compare)
	return slices.Equal(all, slices.SortedFunc(slices.Values(want), netip.Prefix.Compare))
}

// writeTunnelFile writes the keeper's userspace WireGuard configuration.
func (m *Manager) writeTunnelFile() error {
	key, err := m.privateKey()
	if err != nil {
		return err
	}
	t := tunnel.Table{Link: m.overlayLink(), MTU: m.mtu(), Port: m.cfg.Port, KeyFile: m.keyFile(), Key: key.PublicKey().String()}
	for _, p := range m.peers {
		t.Peers = append(t.Peers, tunnel.Peer{Key: p.Key, Endpoint: m.endpoint(p), Allowed: p.Block, More: p.allowed()[1:]})
	}
	data, err := tunnel.Encode(t)
	if err != nil {
		return err
	}
	if was, err := os.ReadFile(m.TunnelFile()); err == nil && slices.Equal(was, data) {
		return nil
	}
	if err := replaceFile(m.TunnelFile(), data); err != nil {
		return fmt.Errorf("write the tunnel configuration: %w", err)
	}
	return nil
}

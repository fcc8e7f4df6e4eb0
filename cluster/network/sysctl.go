package network

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/renameio/v2"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	forwardKey = "net.ipv4.ip_forward"
	// redirectsKey is set to 0 by the kernel when a WireGuard link comes up, and is not reset.
	redirectsKey = "net.ipv4.conf.all.send_redirects"
)

// savedSysctls records the host's settings from before gitopsd changed them. It is valid for one boot only, because a
// reboot resets sysctls.
type savedSysctls struct {
	Boot    string            `json:"boot"`
	Sysctls map[string]string `json:"sysctls"`
	// Links and ForwardRules describe the host when forwarding was turned on. What was there did not depend on it.
	Links        []string `json:"links,omitempty"`
	ForwardRules int      `json:"forwardRules,omitzero"`
}

// spareSysctlsFile takes the record if the machine has booted with a full disk.
func (m *Manager) spareSysctlsFile() string { return filepath.Join(m.cfg.RunDir, "sysctls.json") }

func (m *Manager) savedSysctlsFile() string {
	if _, err := os.Stat(m.spareSysctlsFile()); err == nil {
		return m.spareSysctlsFile()
	}
	return filepath.Join(m.cfg.StateDir, "network-"+m.cfg.Name+".json")
}

// enableForwarding turns on IPv4 forwarding. It first saves the sysctls that will change. Those that already have the
// new value are not saved, so Teardown leaves them alone.
func (m *Manager) enableForwarding() error {
	value, err := readSysctl(forwardKey)
	if err != nil {
		return err
	}
	if _, err := os.Stat(m.savedSysctlsFile()); err == nil && value == "1" {
		return nil
	}
	redirects, err := readSysctl(redirectsKey)
	if err != nil {
		return err
	}
	before := map[string]string{}
	if value != "1" {
		before[forwardKey] = value
	}
	if redirects != "0" {
		before[redirectsKey] = redirects
	}
	if len(before) == 0 {
		return nil
	}
	boot, err := bootID()
	if err != nil {
		return err
	}
	record := savedSysctls{Boot: boot, Sysctls: before, ForwardRules: m.countForwardRules()}
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list the host's links: %w", err)
	}
	for _, l := range links {
		record.Links = append(record.Links, l.Attrs().Name)
	}
	data, err := json.Marshal(record)
	if err != nil {
		return err
	}
	err = os.MkdirAll(m.cfg.StateDir, 0o700)
	if err == nil {
		err = replaceFile(m.savedSysctlsFile(), data)
	}
	if err != nil {
		err = replaceFile(m.spareSysctlsFile(), data)
	}
	if err != nil { // the tasks' networking matters more than the record
		m.log.Warn("failed to save the original sysctls; teardown will leave IP forwarding on until reboot",
			"error", err)
	}
	return writeSysctl(forwardKey, "1")
}

// replaceFile atomically writes a file that only its owner can read. A reader sees the old or the new content, even
// after a power loss.
func replaceFile(path string, data []byte) error {
	return renameio.WriteFile(path, data, 0o600, renameio.IgnoreUmask(), renameio.WithTempDir(filepath.Dir(path)))
}

// readSavedSysctls returns what enableForwarding saved on this boot, or the zero value.
func (m *Manager) readSavedSysctls() (savedSysctls, error) {
	data, err := os.ReadFile(m.savedSysctlsFile())
	if errors.Is(err, os.ErrNotExist) {
		return savedSysctls{}, nil
	}
	if err != nil {
		return savedSysctls{}, fmt.Errorf("read saved sysctls: %w", err)
	}
	var e savedSysctls
	if err := json.Unmarshal(data, &e); err != nil {
		return savedSysctls{}, fmt.Errorf("read saved sysctls in %s: %w", m.savedSysctlsFile(), err)
	}
	if boot, err := bootID(); err != nil || e.Boot != boot {
		return savedSysctls{}, err
	}
	return e, nil
}

// restoreSysctls restores what enableForwarding saved on this boot. Forwarding stays on if other programs have started
// to use it.
func (m *Manager) restoreSysctls() error {
	e, err := m.readSavedSysctls()
	if err != nil {
		return err
	}
	if _, isOurs := e.Sysctls[forwardKey]; isOurs {
		user, err := m.findForwardingUser(e)
		if err != nil {
			return err
		}
		if user != "" {
			m.log.Warn("leaving IP forwarding on, because another program may need it; "+
				"to turn it off, run `sysctl "+forwardKey+"=0`", "found", user)
			delete(e.Sysctls, forwardKey)
		}
	}
	for _, k := range sortedKeys(e.Sysctls) {
		if err := writeSysctl(k, e.Sysctls[k]); err != nil {
			return err
		}
	}
	if err := os.Remove(m.savedSysctlsFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove saved sysctls: %w", err)
	}
	return nil
}

// findForwardingUser names something that appeared after forwarding was turned on and may depend on it, or returns "".
func (m *Manager) findForwardingUser(e savedSysctls) (string, error) {
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return "", fmt.Errorf("list the host's links: %w", err)
	}
	for _, l := range links {
		if l.Type() == "bridge" && !slices.Contains(e.Links, l.Attrs().Name) {
			return "bridge " + l.Attrs().Name, nil
		}
	}
	if m.countForwardRules() > e.ForwardRules {
		return "new forward rules", nil
	}
	return "", nil
}

// countForwardRules returns the number of other programs' rules in forward chains that can be read.
func (m *Manager) countForwardRules() (n int) {
	conn := new(nftables.Conn)
	chains, _ := m.foreignChains(conn) // Prepare and Teardown report this error from other calls
	for _, c := range chains {
		if isForwardHook(c) {
			n += len(slices.DeleteFunc(foreignTable{conn, c.Table}.rules(c.Name), m.isOpening))
		}
	}
	return n
}

func bootID() (string, error) {
	data, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("read the boot id: %w", err)
	}
	return strings.TrimSpace(string(data)), nil
}

// sysctlPath turns net.ipv4.ip_forward into a path. As sysctl(8) has it, a name that contains slashes uses them as separators, so that
// interface names with dots can be given.
func sysctlPath(key string) string {
	if !strings.Contains(key, "/") {
		key = strings.ReplaceAll(key, ".", "/")
	}
	return filepath.Join("/proc/sys", filepath.Join("/", key))
}

func readSysctl(key string) (string, error) {
	data, err := os.ReadFile(sysctlPath(key))
	if err != nil {
		return "", fmt.Errorf("read sysctl %s: %w", key, err)
	}
	return strings.TrimSpace(string(data)), nil
}

// writeSysctl sets a value in the network namespace of the calling thread.
func writeSysctl(key, value string) error {
	f, err := os.OpenFile(sysctlPath(key), os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("set sysctl %s: %w", key, err)
	}
	_, err = f.WriteString(value)
	cerr := f.Close()
	if err == nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("set sysctl %s to %q: %w", key, value, err)
	}
	return nil
}

func isNoDevice(err error) bool { return errors.Is(err, unix.ENODEV) }

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }

// Package service installs gitopsd as a systemd service and removes it again.
//
// An installation has the programs, two units (the agent, and a graceful stop of tasks at shutdown)
// and a settings file. Files that belong to a deb or rpm package, units written by an operator and
// the data directory are never changed.
package service

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	defaultName   = "gitopsd"
	unitDir       = "/etc/systemd/system"
	packageBinDir = "/usr/bin"
	packageUnit   = "/usr/lib/systemd/system/gitopsd.service"
	// systemctlTimeout exceeds the 90 s that systemd gives a unit to stop.
	systemctlTimeout = 3 * time.Minute
)

// programs are installed together. gitops-init exists only in builds from source, and gitops-render is optional.
var programs = []string{"gitops-ingress", "gitops-init", "gitops-keeper", "gitops-render", "gitopsctl", "gitopsd"}

// sharedFiles match the man pages and completions, both in a release archive and under a prefix.
var sharedFiles = []string{
	"share/man/man1/gitopsd*.1.gz", "share/man/man1/gitopsctl*.1.gz",
	"share/bash-completion/completions/gitopsd", "share/bash-completion/completions/gitopsctl",
	"share/zsh/site-functions/_gitopsd", "share/zsh/site-functions/_gitopsctl",
	"share/fish/vendor_completions.d/gitopsd.fish", "share/fish/vendor_completions.d/gitopsctl.fish",
}

var (
	// validPrefix accepts the paths that need no quoting in a unit file.
	validPrefix = regexp.MustCompile(`^/[\w./-]+$`)
	unitPrefix  = regexp.MustCompile(`(?m)^ExecStart=(\S+)/bin/gitopsd `)
)

// Service is the systemd service of one instance.
type Service struct {
	Name string // gitopsd, or gitopsd-INSTANCE
	Root string // prepended to all system paths; empty for this machine
	// Systemctl runs systemctl and returns its output.
	Systemctl func(ctx context.Context, args ...string) (string, error)
}

// Systemctl runs this machine's systemctl.
func Systemctl(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, systemctlTimeout)
	defer cancel()
	raw, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput()
	out := strings.TrimSpace(string(raw))
	if err != nil {
		return out, fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return out, nil
}

func (s Service) path(parts ...string) string { return filepath.Join(s.Root, filepath.Join(parts...)) }

// SettingsFile returns the path of the service's environment file.
func (s Service) SettingsFile() string { return s.path("/etc/default", s.Name) }

// HasSystemd reports whether systemd is the running init system.
func (s Service) HasSystemd() bool { return exists(s.path("/run/systemd/system")) }

// IsPackaged reports whether gitopsd is installed from a deb or rpm package.
func (s Service) IsPackaged() bool { return exists(s.path(packageUnit)) }

// IsShuttingDown reports whether the machine is rebooting or powering off.
func (s Service) IsShuttingDown(ctx context.Context) bool {
	state, _ := s.Systemctl(ctx, "is-system-running") // it exits non-zero in every state but "running"
	return state == "stopping"
}

// IsRunning reports whether the agent's process is running, as opposed to awaiting a restart.
func (s Service) IsRunning(ctx context.Context) bool {
	state, _ := s.Systemctl(ctx, "is-active", s.unitName()) // it exits non-zero in every other state
	return state == "active"
}

// Install copies the programs from the directory source to prefix, writes the units and enables the
// service. If source belongs to a package, its files are used in place. Repeating it is an upgrade.
func (s Service) Install(ctx context.Context, source, prefix string) error {
	if !validPrefix.MatchString(prefix) {
		return fmt.Errorf("--prefix %q: must be an absolute path of letters, digits and ._-", prefix)
	}
	unit := s.path(unitDir, s.unitName())
	if exists(unit) && !isGenerated(unit) {
		return fmt.Errorf("%s was not written by `gitopsd install`; move it away and pass its flags to "+
			"this command (containers keep running)", unit)
	}
	binDir := packageBinDir
	switch {
	case !s.IsPackaged():
		binDir = filepath.Join(prefix, "bin")
		if err := copyRelease(source, s.path(prefix)); err != nil {
			return err
		}
	case source != s.path(packageBinDir):
		return fmt.Errorf("gitopsd is already installed from a package; upgrade that package, or run "+
			"%s/gitopsd install", packageBinDir)
	}
	if usesPackageUnits := s.IsPackaged() && s.Name == defaultName && !exists(unit); !usesPackageUnits {
		for name, text := range s.units(binDir) {
			if err := writeFile(s.path(unitDir, name), strings.NewReader(text), 0o644); err != nil {
				return err
			}
		}
	}
	_, err := s.Systemctl(ctx, "enable", s.unitName()) // this also reloads the units
	return err
}

// Restart starts or restarts the agent. Containers keep running.
func (s Service) Restart(ctx context.Context) error {
	_, err := s.Systemctl(ctx, "restart", s.unitName())
	return err
}

// Uninstall stops and disables the service, calls teardown, and removes the files that Install
// created, except for the settings. If teardown fails the files stay, so that it can be repeated.
func (s Service) Uninstall(ctx context.Context, teardown func() error) error {
	for _, name := range []string{s.unitName(), s.shutdownUnitName()} {
		if err := s.disable(ctx, name); err != nil {
			return err
		}
	}
	if err := teardown(); err != nil {
		return err
	}
	unit := s.path(unitDir, s.unitName())
	if !isGenerated(unit) {
		return nil
	}
	prefix := prefixOf(unit)
	err := remove(unit, s.path(unitDir, s.shutdownUnitName()))
	if err == nil && prefix != "" && !s.isInUse(prefix) {
		err = removeRelease(s.path(prefix))
	}
	if err == nil && s.HasSystemd() {
		_, err = s.Systemctl(ctx, "daemon-reload")
	}
	return err
}

func (s Service) disable(ctx context.Context, unit string) error {
	installed := exists(s.path(unitDir, unit)) || exists(s.path(filepath.Dir(packageUnit), unit))
	if !installed || !s.HasSystemd() {
		return nil
	}
	_, err := s.Systemctl(ctx, "disable", "--now", unit)
	return err
}

// isInUse reports whether the programs under prefix belong to a package or to another instance.
func (s Service) isInUse(prefix string) bool {
	if s.IsPackaged() && prefix == filepath.Dir(packageBinDir) {
		return true
	}
	units := glob(s.path(unitDir), "gitopsd*.service")
	return slices.ContainsFunc(units, func(unit string) bool { return prefixOf(s.path(unitDir, unit)) == prefix })
}

// prefixOf returns the prefix of the gitopsd that a unit file starts, or "".
func prefixOf(unit string) string {
	text, _ := os.ReadFile(unit) // an unreadable unit starts nothing
	if match := unitPrefix.FindSubmatch(text); match != nil {
		return string(match[1])
	}
	return ""
}

func isGenerated(unit string) bool {
	text, err := os.ReadFile(unit)
	return err == nil && bytes.HasPrefix(text, []byte(unitMarker))
}

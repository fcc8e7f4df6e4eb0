package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cmd/internal/sources"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// options are the flags. Each has a variable of the environment: --data-dir is GITOPSD_DATA_DIR.
type options struct {
	instance string
	dataDir  string
	runDir   string
	socket   string
	name     string
	cluster  string
	pool     []string
	bits     int
	logLevel string

	bind      string
	advertise string
	join      string
	joinToken string

	overlay          string
	overlayPort      uint16
	overlayGiven     bool // --overlay was set explicitly
	overlayPortGiven bool
	mtu              int
	forwarding       string

	raftProfile    string
	failureTimeout time.Duration
	restartGrace   time.Duration
	fetch          fetchOptions
	metrics        string
	hookCommand    string
	storeCommand   string

	engineLabels map[string]string
	generic      map[string]int64

	containerd  string
	keeper      string
	snapshotter string
	plainHTTP   []string

	source   api.SourceSpec
	interval time.Duration
	token    string
	keyFile  string
	known    string
	signers  string

	pluginDir   string
	policyDir   string
	policyLevel string
	memory      string
	cpu         string

	hookAddr   string
	hookSecret string

	metricsTokenFile string

	ui uiOptions

	imageHistory int

	isTrial bool      // the throwaway agent of gitopsd check
	preload io.Reader // its image
}

var validInstance = regexp.MustCompile(`^[a-z][a-z0-9]{0,5}$`)

// complete fills in what depends on other flags, and says what can't work before anything is touched.
func (o *options) complete() error {
	if err := o.validate(); err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("root privileges are required to manage containers and networks; use sudo")
	}
	suffix := ""
	if o.instance != "gitops" {
		suffix = "-" + o.instance
	}
	def := func(s *string, v string) {
		if *s == "" {
			*s = v
		}
	}
	def(&o.dataDir, "/var/lib/gitopsd"+suffix)
	def(&o.runDir, "/run/gitopsd"+suffix)
	def(&o.socket, filepath.Join(o.runDir, "gitopsd.sock"))
	for _, p := range []*string{&o.dataDir, &o.runDir, &o.socket, &o.containerd} {
		abs, err := filepath.Abs(*p)
		if err != nil {
			return err
		}
		*p = abs
	}
	if o.keeper == "" {
		self, err := os.Executable()
		if err != nil {
			return fmt.Errorf("find gitops-keeper: %w", err)
		}
		o.keeper = filepath.Join(filepath.Dir(self), "gitops-keeper")
	}
	if _, err := os.Stat(o.keeper); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("gitops-keeper not found at %s; install it next to gitopsd or pass --keeper", o.keeper)
	}
	if o.name == "" {
		o.name, _ = os.Hostname()
	}
	return nil
}

// defaultPool begins with the part of 172.16.0.0/12 that Docker leaves unused, because lists of trusted proxies name that
// range. Its upper half comes first: declared subnets are more often in the lower one.
var defaultPool = []string{"172.16.128.0/17", "172.16.0.0/17", "10.210.0.0/15", "100.64.0.0/10"}

// dataRoot is where the node keeps its volumes.
func (o *options) dataRoot() string { return filepath.Join(o.dataDir, "data") }

// stateDir is where the runtime keeps what a reboot may take.
func (o *options) stateDir() string { return filepath.Join(o.runDir, "containers") }

// namespace is the agent's containerd namespace and cgroup: runc keeps state by it, so it must be unique on the machine.
func (o *options) namespace() string {
	if o.instance == "gitops" {
		return "gitopsd"
	}
	return "gitopsd-" + o.instance
}

// initial is the source of the flags, if there is one.
func (o *options) initial() ([]admission.Source, error) {
	s := o.source
	if s.URL == "" {
		return nil, nil
	}
	if s.Name == "" {
		s.Name = sourceName(s.URL)
	}
	s.Interval = manifest.Duration(o.interval)
	for _, f := range []struct {
		flag, path string
		into       *string
	}{{"--token-file", o.token, &s.Token}, {"--key-file", o.keyFile, &s.Key}, {"--known-hosts-file", o.known, &s.KnownHosts}, {"--signers-file", o.signers, &s.Signers}} {
		if f.path == "" {
			continue
		}
		b, err := os.ReadFile(f.path)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.flag, err)
		}
		*f.into = string(b)
	}
	s.Token = strings.TrimSpace(s.Token)
	u, err := url.Parse(s.URL)
	isPlain := err == nil && u.Scheme == "http"
	s.PlainHTTP = isPlain && slices.Contains(o.plainHTTP, u.Host)
	src := admission.SourceOf(s)
	if err := errors.Join(s.Check(), sources.Validate(src)); err != nil {
		src.PlainHTTP = true
		if isPlain && s.Check() == nil && sources.Validate(src) == nil { // here the flag has a value
			return nil, fmt.Errorf("--source: %s has no TLS, so others on the network could read the token and change "+
				"commits; use https, or --plain-http %[1]s if you trust the network", u.Host)
		}
		return nil, err
	}
	return []admission.Source{src}, nil
}

var notName = regexp.MustCompile(`[^a-z0-9-]+`)

// sourceName derives a source's name from its URL: the last part of the path.
func sourceName(address string) string {
	base := strings.TrimSuffix(strings.TrimRight(address, "/"), ".git")
	if i := strings.LastIndexAny(base, "/:"); i >= 0 {
		base = base[i+1:]
	}
	if name := strings.Trim(notName.ReplaceAllString(strings.ToLower(base), "-"), "-"); name != "" {
		return name
	}
	return "main"
}

// hardening are the limits for containers that write none.
func (o *options) hardening() (policy.Defaults, error) {
	var d policy.Defaults
	if o.memory != "" {
		if err := d.Memory.UnmarshalText([]byte(o.memory)); err != nil {
			return d, fmt.Errorf("--default-memory %q: must be a size such as 512MiB or 2GiB", o.memory)
		}
	}
	if o.cpu != "" {
		cpu, err := manifest.ParseCPU(o.cpu)
		if err != nil {
			return d, fmt.Errorf("--default-cpu: %w", err)
		}
		d.CPU = cpu
	}
	return d, nil
}

func (o *options) logger() (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(o.logLevel)); err != nil {
		return nil, fmt.Errorf("--log-level %q: must be debug, info, warn or error", o.logLevel)
	}
	return slog.New(slog.NewTextHandler(withPriorities(os.Stderr), &slog.HandlerOptions{Level: level})), nil
}

// raftProfiles are the values of --raft-profile.
var raftProfiles = map[string]store.Timing{"lan": store.LAN, "wan": store.WAN}

// Limits of --failure-timeout and --restart-grace.
const (
	minFailureTimeout = 2 * time.Second
	maxFailureTimeout = 10 * time.Minute
	maxRestartGrace   = 5 * time.Minute
)

// validate checks the flag values that do not depend on the machine.
func (o *options) validate() error {
	if !validInstance.MatchString(o.instance) {
		return fmt.Errorf("--instance %q: must be 1 to 6 lowercase letters and digits, starting with a letter", o.instance)
	}
	for _, p := range o.pool {
		if _, err := netip.ParsePrefix(p); err != nil {
			return fmt.Errorf("--pool %s: must be a CIDR range such as 172.16.128.0/17", p)
		}
	}
	if err := network.Forwarding(o.forwarding).Validate(); err != nil {
		return fmt.Errorf("--forwarding: %w", err)
	}
	if err := api.CheckLabels(o.engineLabels); err != nil {
		return fmt.Errorf("--engine-label: %w", err)
	}
	for kind, n := range o.generic {
		if kind == "" || n < 1 {
			return fmt.Errorf("--generic-resource %s=%d: must be a name and a positive count, such as gpu=2", kind, n)
		}
	}
	if err := o.ui.validate(); err != nil {
		return err
	}
	if _, known := raftProfiles[o.raftProfile]; !known {
		return fmt.Errorf("--raft-profile %q: must be lan or wan", o.raftProfile)
	}
	if o.failureTimeout < minFailureTimeout || o.failureTimeout > maxFailureTimeout {
		return fmt.Errorf("--failure-timeout %s: must be between %s and %s",
			o.failureTimeout, minFailureTimeout, maxFailureTimeout)
	}
	if o.restartGrace < 0 || o.restartGrace > maxRestartGrace {
		return fmt.Errorf("--restart-grace %s: must be between 0s and %s", o.restartGrace, maxRestartGrace)
	}
	if o.imageHistory < 0 || o.imageHistory > state.KeepHistory {
		return fmt.Errorf("--image-history %d: must be between 0 and %d", o.imageHistory, state.KeepHistory)
	}
	return o.fetch.validate()
}

// newNetwork returns the network manager for the current overlay settings. It changes nothing yet.
func (o *options) newNetwork(log *slog.Logger) (*network.Manager, error) {
	return network.New(network.Config{
		Name:       o.instance,
		RunDir:     o.runDir,
		StateDir:   filepath.Join(o.dataDir, "network"),
		Overlay:    network.Overlay(o.overlay),
		Port:       o.overlayPort,
		MTU:        o.mtu,
		Forwarding: network.Forwarding(o.forwarding),
		Temporary:  o.isTrial,
	}, log)
}

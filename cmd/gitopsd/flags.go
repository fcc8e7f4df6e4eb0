package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cmd/internal/service"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// addGlobalFlags defines the flags that locate an instance. Every command has them.
func (o *options) addGlobalFlags(f *pflag.FlagSet) {
	f.StringVar(&o.instance, "instance", "gitops",
		"name of this agent on the machine, 1 to 6 lowercase letters and digits; each agent needs its own")
	f.StringVar(&o.dataDir, "data-dir", "",
		"directory for cluster state and volumes (default /var/lib/gitopsd, or /var/lib/gitopsd-INSTANCE)")
	f.StringVar(&o.runDir, "run-dir", "",
		"directory for runtime files (default /run/gitopsd, or /run/gitopsd-INSTANCE)")
	f.StringVar(&o.containerd, "containerd", "/run/containerd/containerd.sock",
		"containerd socket; a private containerd is started if nothing listens there")
	f.StringVar(&o.snapshotter, "snapshotter", "overlayfs",
		"containerd snapshotter, such as overlayfs, native, btrfs or zfs")
	f.StringVar(&o.keeper, "keeper", "", "path of gitops-keeper (default: next to gitopsd)")
	f.StringSliceVar(&o.plainHTTP, "plain-http", nil,
		"registries and Git servers (host:port) to contact without TLS; always allowed on loopback")
	f.StringVar(&o.logLevel, "log-level", "info", "minimum log level: debug, info, warn or error")
}

// addAgentFlags defines the flags of run, which install and check also accept.
func (o *options) addAgentFlags(f *pflag.FlagSet) {
	f.StringVar(&o.socket, "socket", "", "path of the API socket (default RUN-DIR/gitopsd.sock)")
	f.StringVar(&o.metrics, "metrics", "",
		"`address` for Prometheus metrics and service discovery over HTTP, such as 127.0.0.1:9440 (default off)")
	f.StringVar(&o.metricsTokenFile, "metrics-token-file", "",
		"file with the bearer token that the --metrics listener requires (default: no authentication)")
	f.StringVar(&o.name, "name", "", "node name, fixed at the first start (default: the host name)")
	f.StringToStringVar(&o.engineLabels, "engine-label", nil,
		"machine label such as disk=ssd, matched by engine.labels.NAME in constraints")
	f.StringToInt64Var(&o.generic, "generic-resource", nil,
		"countable resource such as gpu=2, for generic_resources reservations")
	f.StringVar(&o.pluginDir, "plugin-dir", "", "directory with the sockets of volume plugins (default /run/docker/plugins)")
	f.StringVar(&o.policyDir, "policy", "",
		"directory with policy.yaml, exemptions.yaml and *.rego (default DATA-DIR/policy); to use Git, see gitopsctl source add --policy")
	f.StringVar(&o.policyLevel, "policy-level", "enforce", "enforce, warn or off, unless the policy sets a level")
	f.StringVar(&o.memory, "default-memory", "",
		"memory limit for containers that set none, such as 512MiB (default unlimited)")
	f.StringVar(&o.cpu, "default-cpu", "", "CPU limit in cores for containers that set none (default unlimited)")
	f.IntVar(&o.imageHistory, "image-history", state.KeepHistory,
		"number of earlier revisions of each stack whose images stay while the disk has room")
	o.addClusterFlags(f)
	o.ui.addFlags(f)
	o.addSourceFlags(f)
	o.fetch.addFlags(f)
}

func (o *options) addClusterFlags(f *pflag.FlagSet) {
	f.StringVar(&o.bind, "bind", "0.0.0.0:7440",
		"address for cluster traffic, opened once a join token exists; gossip uses the next port")
	f.StringVar(&o.advertise, "advertise", "",
		"IP[:PORT] at which other nodes reach this one (default: --bind, or the machine's address)")
	f.StringVar(&o.join, "join", "",
		"address of a server to join; needed again only if all servers have changed their addresses")
	f.StringVar(&o.joinToken, "token", "",
		"join `token` from gitopsctl token create; use GITOPSD_TOKEN to keep it off the command line")
	f.StringVar(&o.overlay, "overlay", string(network.WireGuard),
		"network between nodes: wireguard, or unencrypted vxlan or routes; the same on all nodes, and remembered")
	f.Uint16Var(&o.overlayPort, "overlay-port", network.DefaultPort,
		"UDP port of the overlay; the same on all nodes, and remembered")
	f.IntVar(&o.mtu, "mtu", 0,
		"MTU of task networks and the overlay; set it where ICMP is filtered (default: follow the path MTU)")
	f.StringVar(&o.forwarding, "forwarding", "",
		"strict, or router if the host may also route between its interfaces; legacy means router (default: strict)")
	f.StringSliceVar(&o.pool, "pool", defaultPool,
		"address ranges for task networks; ranges used by host routes or Docker are skipped")
	f.IntVar(&o.bits, "block-bits", 19, "prefix length of each node's address block; a network takes at least a /26")
	f.StringVar(&o.raftProfile, "raft-profile", "lan",
		"Raft timing: lan, or wan for round trips up to 200 ms and slow disks; the same on all nodes")
	f.DurationVar(&o.failureTimeout, "failure-timeout", gossip.LAN.Gone,
		"silence after which a node's tasks are replaced, 2s to 10m; set it on all servers")
	f.StringVar(&o.hookCommand, "hook-command", "",
		"absolute `path` of the program that gitopsctl hook set --command runs as root; set it on all servers")
	f.StringVar(&o.storeCommand, "store-command", "",
		"absolute `path` of the program that reads secret stores of kind command, as root; set it on all servers")
	f.DurationVar(&o.restartGrace, "restart-grace", 20*time.Second,
		"extra time for this agent to restart after a crash while its machine stays up, 0s to 5m")
}

func (o *options) addSourceFlags(f *pflag.FlagSet) {
	f.StringVar(&o.cluster, "cluster", "", "cluster name, which selects an entry under clusters: in gitops.yaml")
	f.StringVar(&o.source.URL, "source", "",
		"repository to deploy (https://, ssh://, user@host:path or a path); added unless a source has its name")
	f.StringVar(&o.source.Name, "source-name", "", "name of the source (default: derived from the URL)")
	f.StringVar(&o.source.Branch, "branch", "", "branch to follow (default: the repository's default branch)")
	f.StringVar(&o.source.Tag, "tag", "", "tag to follow instead of a branch")
	f.StringVar(&o.source.Path, "path", "", "directory in the repository that contains the stacks")
	f.BoolVar(&o.source.Yes, "yes", false, "deploy the source's first revision without approval")
	f.StringVar(&o.source.Verify, "verify", "none", "required signature: none, ssh or gpg")
	f.StringVar(&o.signers, "signers-file", "", "file with the allowed signers (ssh) or the keyring (gpg)")
	f.StringVar(&o.token, "token-file", "", "file with the access token for HTTPS")
	f.StringVar(&o.keyFile, "key-file", "", "file with the private key for SSH")
	f.StringVar(&o.known, "known-hosts-file", "", "known_hosts file for SSH (default: those of root and the system)")
	f.DurationVar(&o.interval, "interval", 0, "how often to poll the repository (default 30s, and more often during work)")
	f.StringVar(&o.hookAddr, "webhook", "", "address that serves /hooks/git, such as :9000 (default off)")
	f.StringVar(&o.hookSecret, "webhook-secret-file", "", "file with the webhook secret shared with the Git server")
}

// variableName returns the environment variable of a flag: GITOPSD_DATA_DIR for --data-dir.
func variableName(flag string) string {
	return "GITOPSD_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// applyVariables sets the flags that are not set yet from NAME=VALUE pairs. Errors name origin.
func applyVariables(flags *pflag.FlagSet, variables []string, origin string) error {
	var errs []error
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		rest, ours := strings.CutPrefix(name, "GITOPSD_")
		flag := flags.Lookup(strings.ReplaceAll(strings.ToLower(rest), "_", "-"))
		if !ours || flag == nil || flag.Changed {
			continue
		}
		if err := flags.Set(flag.Name, value); err != nil {
			errs = append(errs, fmt.Errorf("%s in %s: %w", name, origin, err))
		}
	}
	return errors.Join(errs...)
}

// loadDefaults fills in flags from the environment, and then from the settings file of the installed
// service, so that commands such as import and teardown act on that service.
func (o *options) loadDefaults(cmd *cobra.Command, settingsFile func() string) error {
	flags := cmd.Flags()
	if err := applyVariables(flags, os.Environ(), "the environment"); err != nil {
		return err
	}
	if flags.Changed("data-dir") || !validInstance.MatchString(o.instance) {
		return nil // an explicit data directory may belong to another agent than the service
	}
	variables, err := service.ReadSettings(settingsFile())
	if err != nil && !errors.Is(err, fs.ErrPermission) { // commands that need root say so later
		return err
	}
	if hasAgentFlags := flags.Lookup("source") != nil; !hasAgentFlags {
		flags = cmd.InheritedFlags() // GITOPSD_YES is meant for run and must not confirm recover
	}
	return applyVariables(flags, variables, settingsFile())
}

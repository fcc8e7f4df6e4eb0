package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cmd/internal/preflight"
)

func checkCmd(o *options) *cobra.Command {
	var format string
	var skipDeploy bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check whether this machine can run gitopsd",
		Long: `Check the kernel, cgroups, containerd, snapshotter, firewall, ports, clock and disk, and print a
fix for each problem. If none of those fails, deploy two small containers with a temporary agent,
resolve a name and reach a published port. That needs no registry, and is removed afterward.

Pass the flags that you would pass to run. The exit code is 1 if a check fails; warnings do not
change it.`,
		Example: "  sudo gitopsd check\n  sudo gitopsd check --data-dir /srv/gitopsd -o json",
		Args:    cobra.NoArgs,
		PreRunE: o.prepare,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if format != "text" && format != "json" {
				return fmt.Errorf("--output %q: must be text or json", format)
			}
			results, err := o.checkMachine(cmd.Context(), !skipDeploy)
			if err != nil {
				return err
			}
			if format == "json" {
				return errors.Join(json.NewEncoder(cmd.OutOrStdout()).Encode(results), checkFailure(results))
			}
			printResults(cmd.OutOrStdout(), results)
			return checkFailure(results)
		},
	}
	o.addAgentFlags(cmd.Flags())
	cmd.Flags().StringVarP(&format, "output", "o", "text", "output format: text or json")
	cmd.Flags().BoolVar(&skipDeploy, "skip-deploy", false, "only inspect the machine; start no test containers")
	return cmd
}

// checkMachine runs the preflight checks. An error means that a flag is invalid.
func (o *options) checkMachine(ctx context.Context, deploy bool) ([]preflight.Result, error) {
	at, err := o.addresses()
	if err != nil {
		return nil, err
	}
	nets, err := o.newNetwork(nil)
	if err != nil {
		return nil, err
	}
	ports := []preflight.Port{
		{Protocol: "tcp", Address: at.bind, Flag: "--bind", ClusterOnly: true},
		{Protocol: "tcp", Address: at.gossipBind, Flag: "--bind", ClusterOnly: true},
		{Protocol: "udp", Address: at.gossipBind, Flag: "--bind", ClusterOnly: true},
		{Protocol: "tcp", Address: o.hookAddr, Flag: "--webhook"},
		{Protocol: "tcp", Address: o.metrics, Flag: "--metrics"},
	}
	if network.Overlay(o.overlay) != network.Routes {
		address := fmt.Sprintf(":%d", o.overlayPort)
		ports = append(ports, preflight.Port{Protocol: "udp", Address: address, Flag: "--overlay-port", ClusterOnly: true})
	}
	awaitedFix := ""
	if o.recordedHome() == o.containerd {
		awaitedFix = homeFix
	}
	facts := preflight.Inspect(ctx, preflight.Config{
		DataDir:     o.dataDir,
		Containerd:  o.containerdAddress(),
		Snapshotter: o.snapshotter,
		Keeper:      o.keeper,
		Overlay:     network.Overlay(o.overlay),
		Ports:       slices.DeleteFunc(ports, func(p preflight.Port) bool { return p.Address == "" }),
		Clustered:   o.join != "" || fileExists(filepath.Join(o.dataDir, "identity.pem")),
		InUse:       fileExists(o.stateDir()),
		AwaitedFix:  awaitedFix,
	}, nets)
	results := append(preflight.Evaluate(facts), checkRestic(ctx))
	if deploy && checkFailure(results) == nil {
		results = append(results, o.checkDeployment(ctx, facts))
	}
	return results, nil
}

func printResults(out io.Writer, results []preflight.Result) {
	for _, r := range results {
		fmt.Fprintf(out, "%-5s %-12s %s\n", strings.ToUpper(string(r.Status)), r.Check, r.Message)
		if r.Fix != "" {
			fmt.Fprintf(out, "%18s Fix: %s\n", "", r.Fix)
		}
	}
}

// checkFailure returns an error that names the failed checks, or nil if there are none.
func checkFailure(results []preflight.Result) error {
	var failed []string
	for _, r := range results {
		if r.Status == preflight.Fail {
			failed = append(failed, r.Check)
		}
	}
	if len(failed) == 0 {
		return nil
	}
	return fmt.Errorf("failed checks: %s; apply the fixes above", strings.Join(slices.Compact(failed), ", "))
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// checkRestic only warns, because everything but volume backups works without restic.
func checkRestic(ctx context.Context) preflight.Result {
	version, fix, err := volumeops.CheckRestic(ctx)
	if err != nil {
		message := err.Error() + ", so volumes cannot be backed up"
		return preflight.Result{Check: "backup", Status: preflight.Warn, Message: message, Fix: fix}
	}
	return preflight.Result{Check: "backup", Status: preflight.OK, Message: "restic " + version}
}

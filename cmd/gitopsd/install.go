package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/preflight"
	"github.com/gitopsd/gitopsd/cmd/internal/service"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// startTimeout is how long install waits for the agent to respond.
	startTimeout      = 3 * time.Minute
	startPollInterval = 500 * time.Millisecond
)

// installOptions are the flags of install that are not settings of the agent.
type installOptions struct {
	prefix     string
	noStart    bool
	skipChecks bool

	// Whether --source and --ui are on the command line. An upgrade, whose output may be logged, prints no sign-in link.
	hasSource, hasUI bool
	hasToken         bool // the same for --token
}

// pathFlags name files. They are saved as absolute paths, because the service runs in /.
var pathFlags = []string{
	"data-dir", "run-dir", "socket", "containerd", "keeper", "policy",
	"signers-file", "token-file", "key-file", "known-hosts-file", "metrics-token-file", "webhook-secret-file",
	"ui-cert-file", "ui-key-file", "ui-oidc-secret-file", "ui-oidc-ca-file",
}

func (o *options) service() service.Service {
	return service.Service{Name: o.namespace(), Systemctl: service.Systemctl}
}

func installCmd(o *options) *cobra.Command {
	var in installOptions
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install and start gitopsd as a systemd service",
		Long: `Check this machine, install the programs and systemd units, and start the service.
With --source, also test that repository. With --ui, print a link that signs in to the web UI.

The flags of run are saved in /etc/default/gitopsd; an empty value removes a saved setting. Run the
command again to change settings, or from a newer archive to upgrade. Containers keep running.
The cluster stores the source and its token, so their flags and files are needed only once.
Change them later with gitopsctl source set.
If gitopsd was installed from a deb or rpm package, the package's files are used.`,
		Example: "  sudo gitopsd install --source https://git.example.org/me/homelab.git --ui 127.0.0.1:7480\n" +
			"  sudo gitopsd install --join 192.0.2.10 --token TOKEN",
		Args: func(cmd *cobra.Command, args []string) error { // runs before the saved settings are applied
			in.hasSource, in.hasUI = o.source.URL != "", o.ui.address.Listen != ""
			in.hasToken = o.joinToken != ""
			return cobra.NoArgs(cmd, args)
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			settings, err := settingsOf(cmd.Flags()) // before complete fills in defaults
			if err != nil {
				return err
			}
			if err := o.complete(); err != nil {
				return err
			}
			if err := in.check(cmd.Context(), o, cmd.ErrOrStderr()); err != nil {
				return err
			}
			return in.install(cmd.Context(), o, settings, cmd.OutOrStdout())
		},
	}
	f := cmd.Flags()
	o.addAgentFlags(f)
	f.StringVar(&in.prefix, "prefix", "/usr/local", "install into PREFIX/bin and PREFIX/share")
	f.BoolVar(&in.noStart, "no-start", false, "enable the service without starting it")
	f.BoolVar(&in.skipChecks, "skip-checks", false, "install even if gitopsd check fails")
	return cmd
}

// settingsOf returns the flags that were set, as variables for the settings file.
func settingsOf(flags *pflag.FlagSet) (map[string]string, error) {
	settings := map[string]string{}
	var errs []error
	flags.Visit(func(f *pflag.Flag) {
		if slices.Contains([]string{"instance", "no-start", "skip-checks"}, f.Name) {
			return
		}
		value := f.Value.String()
		isPath := slices.Contains(pathFlags, f.Name) || (f.Name == "source" && fileExists(value))
		switch {
		case isPath && value != "":
			abs, err := filepath.Abs(value)
			value, errs = abs, append(errs, err)
		case f.Value.Type() != "string" && strings.HasPrefix(value, "["): // lists and maps print as [CSV]
			value = value[1 : len(value)-1]
		}
		settings[variableName(f.Name)] = value
	})
	return settings, errors.Join(errs...)
}

// check finds the problems that would keep the service from starting, before anything is changed.
func (in installOptions) check(ctx context.Context, o *options, out io.Writer) error {
	if !in.noStart && !o.service().HasSystemd() {
		return errors.New("systemd is not running; have your init system start `gitopsd run`, and call " +
			"`gitopsd stop-tasks` at shutdown")
	}
	if answers(o.socket) && !o.service().IsRunning(ctx) {
		return fmt.Errorf("another gitopsd is listening on %s; stop it first (containers keep running)", o.socket)
	}
	if o.join != "" && o.joinToken != "" && fileExists(filepath.Join(o.dataDir, "node-id")) {
		return o.errOwnCluster()
	}
	if err := o.checkTokenApplies(); err != nil && in.hasToken {
		fmt.Fprintln(out, "WARNING:", err)
	}
	if _, err := o.logger(); err != nil {
		return err
	}
	if err := (&daemon{opts: o}).loadSettings(ctx); err != nil {
		return err
	}
	results, err := o.checkMachine(ctx, !in.skipChecks && !in.noStart && !fileExists(o.dataDir)) // not for an upgrade
	if err != nil {
		return err
	}
	problems := slices.DeleteFunc(results, func(r preflight.Result) bool { return r.Status == preflight.OK })
	printResults(out, problems)
	if err := checkFailure(problems); err != nil && !in.skipChecks {
		return fmt.Errorf("%w, or pass --skip-checks", err)
	}
	return nil
}

func (in installOptions) install(ctx context.Context, o *options, settings map[string]string, out io.Writer) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate gitopsd: %w", err)
	}
	svc := o.service()
	if err := svc.Install(ctx, filepath.Dir(self), in.prefix); err != nil {
		return err
	}
	if err := service.UpdateSettings(svc.SettingsFile(), settings); err != nil {
		return err
	}
	fmt.Fprintf(out, "Enabled the service %s. Its settings are in %s.\n", svc.Name, svc.SettingsFile())
	if in.noStart {
		return nil
	}
	restarted := time.Now()
	if err := svc.Restart(ctx); err != nil {
		return err
	}
	client := api.NewClient(o.socket)
	defer client.Close()
	if err := waitForAgent(ctx, svc, client); err != nil {
		return fmt.Errorf("%w; see `journalctl -u %s -n 20`, then run this command again", err, svc.Name)
	}
	if err := o.checkListeners(); err != nil {
		return err
	}
	fmt.Fprintln(out, "gitopsd is running. Next: gitopsctl status")
	usedUp := map[string]string{variableName("token"): ""}
	name := cmp.Or(o.source.Name, sourceName(o.source.URL))
	if in.hasSource && reportSource(ctx, client, name, out) {
		reportIgnoredFlags(ctx, client, name, restarted, settings, out)
		for _, flag := range sourceFlags {
			usedUp[variableName(flag)] = ""
		}
	}
	if in.hasUI {
		printSignIn(ctx, client, out)
	}
	return service.UpdateSettings(svc.SettingsFile(), usedUp)
}

// waitForAgent waits until the agent serves its API and has the cluster's state.
func waitForAgent(ctx context.Context, svc service.Service, client *api.Client) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		if v, err := client.Version(ctx); err == nil && v.Index > 0 {
			return nil
		}
		if !svc.IsRunning(ctx) && ctx.Err() == nil {
			return errors.New("the service exited during startup")
		}
		if !ctxtime.Sleep(ctx, startPollInterval) {
			return fmt.Errorf("the service is not ready: %w", ctx.Err())
		}
	}
}

func uninstallCmd(o *options) *cobra.Command {
	return &cobra.Command{
		Use:   "uninstall",
		Short: "Stop all tasks and remove the systemd service, keeping the data",
		Long: `Stop and disable the service, run teardown, and remove the files that install created.

Volumes, cluster state and /etc/default/gitopsd are kept, so a later install continues with them.
Files of a deb or rpm package are left to the package manager. In a cluster, first run
gitopsctl node drain and gitopsctl node rm.`,
		Example: "  sudo gitopsd uninstall",
		Args:    cobra.NoArgs,
		PreRunE: o.prepare,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.service().Uninstall(cmd.Context(), func() error { return teardown(cmd.Context(), o) })
		},
	}
}

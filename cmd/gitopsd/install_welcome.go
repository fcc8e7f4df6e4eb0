package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// sourceAddTimeout is how long install waits for the leader to add the source of --source.
	sourceAddTimeout  = 15 * time.Second
	sourceTestTimeout = time.Minute
)

// sourceFlags describe the source of --source. The cluster stores it, so the settings need them only until then.
var sourceFlags = []string{
	"source", "source-name", "branch", "tag", "path", "yes", "verify", "interval",
	"signers-file", "token-file", "key-file", "known-hosts-file",
}

// reportSource prints whether the running agent can read a source. It reports whether the cluster has that source.
func reportSource(ctx context.Context, client *api.Client, name string, out io.Writer) bool {
	source, err := awaitSource(ctx, client, name)
	if err != nil {
		fmt.Fprintf(out, "WARNING: the cluster has no source %s yet\n  Next: sudo gitopsctl source ls\n", name)
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, sourceTestTimeout)
	defer cancel()
	report, err := client.TestSource(ctx, api.SourceSpec{Name: name})
	failed := slices.IndexFunc(report.Steps, func(s api.SourceStep) bool { return !s.OK })
	switch {
	case err != nil:
		fmt.Fprintf(out, "WARNING: source %s could not be tested\n  Cause: %v\n  Next: sudo gitopsctl source test %[1]s\n",
			name, err)
	case failed >= 0:
		fmt.Fprintf(out, "WARNING: source %s cannot be read\n  Cause: %s\n"+
			"  Next: sudo gitopsctl source set %[1]s --token-file FILE, or --url URL\n",
			name, report.Steps[failed].Detail)
	default:
		fmt.Fprintf(out, "Source %s follows %s.\n", name, source.URL)
	}
	return true
}

// reportIgnoredFlags warns if the cluster had a source before the agent was restarted with flags for it.
func reportIgnoredFlags(
	ctx context.Context, client *api.Client, name string, restarted time.Time, settings map[string]string, out io.Writer,
) {
	ctx, cancel := context.WithTimeout(ctx, sourceAddTimeout)
	defer cancel()
	events, err := client.Events(ctx, api.EventQuery{Since: restarted, Tail: -1})
	isNew := slices.ContainsFunc(events, func(e api.EventInfo) bool {
		return e.Kind == string(api.OpSourceAdd) && e.Source == name && !e.Time.Before(restarted)
	})
	if err != nil || isNew {
		return
	}
	source, err := awaitSource(ctx, client, name)
	if flags := differingSourceFlags(source, settings); err == nil && flags != "" {
		fmt.Fprintf(out, "WARNING: source %s already exists, so install changed neither its settings nor its credentials\n"+
			"  Next: sudo gitopsctl source set %[1]s %s\n", name, flags)
	}
}

// differingSourceFlags returns the flags of `gitopsctl source set` for the settings that a source may not have.
func differingSourceFlags(source api.SourceStatus, settings map[string]string) string {
	current := map[string]string{
		"source": source.URL, "branch": source.Branch, "tag": source.Tag, "path": source.Path,
		"verify": cmp.Or(source.Verify, "none"), "interval": source.Interval.Std().String(),
	}
	var words []string
	for _, flag := range sourceFlags {
		value := settings[variableName(flag)]
		switch {
		case value == "", value == current[flag], flag == "source-name", flag == "yes":
		case flag == "source":
			words = append(words, "--url", manifest.ShellWord(manifest.MaskText(value)))
		default:
			words = append(words, "--"+flag, manifest.ShellWord(value))
		}
	}
	return strings.Join(words, " ")
}

func awaitSource(ctx context.Context, client *api.Client, name string) (api.SourceStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceAddTimeout)
	defer cancel()
	for {
		status, _ := client.Status(ctx, "") // a failed request is repeated
		for _, source := range status.Sources {
			if source.Name == name {
				return source, nil
			}
		}
		if !ctxtime.Sleep(ctx, startPollInterval) {
			return api.SourceStatus{}, ctx.Err()
		}
	}
}

// printSignIn prints a link that signs a browser in to the web UI.
func printSignIn(ctx context.Context, client *api.Client, out io.Writer) {
	ctx, cancel := context.WithTimeout(ctx, sourceAddTimeout)
	defer cancel()
	link, err := api.CreateUILink.Call(ctx, client, struct{}{})
	if err != nil {
		fmt.Fprintf(out, "WARNING: there is no sign-in link\n  Cause: %v\n  Next: sudo gitopsctl ui\n", err)
		return
	}
	fmt.Fprintf(out, "Sign in within two minutes, or get a new link with `sudo gitopsctl ui`:\n  %s\n", string(link.URL))
	u, err := url.Parse(string(link.URL))
	if err != nil {
		return
	}
	if addr, _ := netip.ParseAddr(u.Hostname()); addr.IsLoopback() || u.Hostname() == "localhost" {
		fmt.Fprintf(out, "From another machine, first run: ssh -L %s:%s THIS-MACHINE\n",
			u.Port(), net.JoinHostPort(u.Hostname(), u.Port()))
	}
}

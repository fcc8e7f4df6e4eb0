package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) getRoutes(ctx context.Context, stack string) error {
	all, err := api.IngressRoutes.Call(ctx, c.daemon(), api.StackQuery{Stack: stack})
	if err != nil {
		return err
	}
	t := &table{
		columns: []string{"ROUTE", "SERVICE", "TASKS", "CANARY", "TLS", "EXPIRES", "REASON"},
		wide:    []string{"PORT", "HEADERS", "ACCESS", "MESSAGE"},
	}
	for _, r := range all {
		canary, expires, problem, message := "", text(c.ahead(r.Expires)), text(""), ""
		if r.Weight > 0 {
			canary = fmt.Sprintf("%d%%", r.Weight)
		}
		if r.Expires.IsZero() && r.TLS != manifest.TLSOff {
			expires = cell{"pending", report.Warn}
		}
		if len(r.Problems) > 0 {
			problem, message = cell{r.Problems[0].ID, report.Bad}, r.Problems[0].Message
		}
		name, tasks := r.URL, fmt.Sprint(r.Tasks)
		if r.Asleep {
			tasks = "asleep"
		}
		if r.Exact {
			name += " (exact)"
		} else if r.PathRegex != "" {
			name += " ~ " + r.PathRegex
		}
		if r.SplitWeight > 0 {
			name += fmt.Sprintf(" (weight %d)", r.SplitWeight)
		}
		port := ""
		if r.Port > 0 {
			port = fmt.Sprint(r.Port)
		}
		t.add(r.URL, text(name), text(r.Stack+"/"+r.Service), text(tasks), text(canary), text(r.TLS),
			expires, problem, text(port), text(strings.Join(r.Headers, ",")),
			text(strings.Join(r.Access, ",")), text(message))
	}
	return c.print(t, list(all))
}

func (c *cli) ingressCmd() *cobra.Command {
	return parent("ingress", "Configure the HTTPS ingress",
		`Configure the ports, trusted proxies and certificates of the ingress. Routes are defined in Git,
and "gitopsctl get routes" lists them.`, c.ingressShowCmd(), c.ingressSetCmd(), c.ingressCACmd(), c.ingressRenewCmd())
}

// ingressFlags binds a flag to each setting, with its current value as the default.
func ingressFlags(s *routes.IngressSettings) *pflag.FlagSet {
	f := pflag.NewFlagSet("ingress", pflag.ContinueOnError)
	f.Uint16Var(&s.HTTPPort, "http-port", s.HTTPPort, "`port` for HTTP on every node (initially 80)")
	f.Uint16Var(&s.HTTPSPort, "https-port", s.HTTPSPort, "`port` for HTTPS on every node (initially 443)")
	f.StringSliceVar(&s.TrustedProxies, "trusted-proxies", s.TrustedProxies, "`CIDRs` of your load balancers")
	f.BoolVar(&s.ProxyProtocol, "proxy-protocol", s.ProxyProtocol, "require the PROXY protocol from trusted proxies")
	f.StringVar(&s.ACMEDirectory, "acme-directory", s.ACMEDirectory, "`URL` of the CA (initially Let's Encrypt)")
	f.StringVar(&s.ACMEEmail, "acme-email", s.ACMEEmail, "contact `address` for a new ACME account")
	f.StringVar(&s.ACMEProfile, "acme-profile", s.ACMEProfile, "`name` of a certificate profile that the CA offers")
	f.StringVar(&s.ACMERoots, "acme-roots", s.ACMERoots, "PEM `file` that verifies the server of a private CA")
	f.StringVar(&s.ACMEChallenge, "acme-challenge", s.ACMEChallenge,
		"`type` for routes that set none: http-01, tls-alpn-01 or dns-01 (initially either of the first two)")
	f.StringSliceVar(&s.WildcardDomains, "wildcard-domains", s.WildcardDomains,
		"`domains` whose direct subdomains share one wildcard certificate")
	f.StringVar(&s.UIHost, "ui-host", s.UIHost, "host `name` under which the ingress serves the web UI")
	f.StringVar(&s.DNSProvider, "dns-provider", s.DNSProvider, "`name` of the DNS-01 provider: cloudflare or rfc2136")
	f.StringVar(&s.DNSServer, "dns-server", s.DNSServer, "`HOST:PORT` for DNS-01 queries and RFC 2136 updates")
	f.StringVar(&s.TSIGName, "tsig-name", s.TSIGName, "`name` of the key for RFC 2136")
	f.StringVar(&s.TSIGAlgorithm, "tsig-algorithm", s.TSIGAlgorithm, "`algorithm` of that key (initially hmac-sha256)")
	return f
}

// settingText returns a flag's value in the form in which it is set.
func settingText(f *pflag.Flag) string {
	if values, ok := f.Value.(pflag.SliceValue); ok {
		return strings.Join(values.GetSlice(), ",")
	}
	return f.Value.String()
}

func (c *cli) ingressShowCmd() *cobra.Command {
	return &cobra.Command{
		Use:     "show",
		Short:   "Show the ingress settings",
		Long:    "Show the ingress settings. The DNS credential is never shown.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl ingress show",
		Args:    cobra.NoArgs,
		RunE: withSettings(c, api.IngressShow, func(_ context.Context, info api.IngressInfo) error {
			shown, t := info.Settings, &table{columns: []string{"SETTING", "VALUE"}}
			shown.ACMEDirectory = cmp.Or(shown.ACMEDirectory, "Let's Encrypt")
			if shown.ACMERoots != "" {
				shown.ACMERoots = "custom"
			}
			ingressFlags(&shown).VisitAll(func(f *pflag.Flag) { t.add(f.Name, text(f.Name), text(settingText(f))) })
			return c.print(t, info.Settings)
		}),
	}
}

func (c *cli) ingressSetCmd() *cobra.Command {
	var given routes.IngressSettings
	flags := ingressFlags(&given)
	cmd := &cobra.Command{
		Use:   "set",
		Short: "Change ingress settings",
		Long: `Change the settings that you name, on all nodes. An empty value resets a setting. With
--dns-provider, the API token or the base64 TSIG key is read from standard input.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl ingress set --trusted-proxies 192.0.2.0/24\n" +
			"  printf %s \"$TOKEN\" | gitopsctl ingress set --dns-provider cloudflare",
		Args: cobra.NoArgs,
		RunE: withSettings(c, api.IngressShow, func(ctx context.Context, info api.IngressInfo) error {
			update := api.IngressUpdate{Settings: info.Settings, Version: info.Version}
			if err := copyChangedSettings(flags, ingressFlags(&update.Settings)); err != nil {
				return err
			}
			if given.ACMERoots != "" {
				roots, err := os.ReadFile(given.ACMERoots)
				if err != nil {
					return fmt.Errorf("--acme-roots: %w", err)
				}
				update.Settings.ACMERoots = string(roots)
			}
			if given.DNSProvider != "" {
				credential, err := c.readSecret(ctx, "the credential for "+given.DNSProvider)
				if err != nil {
					return err
				}
				update.DNSCredential = strings.TrimSpace(string(credential))
			}
			return c.operate(ctx, api.IngressSet.With(api.Operation{}, update))
		}),
	}
	cmd.Flags().AddFlagSet(flags)
	return cmd
}

func copyChangedSettings(from, to *pflag.FlagSet) (err error) {
	from.VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			setErr := to.Set(f.Name, settingText(f))
			err = errors.Join(err, setErr)
		}
	})
	if err == nil && to.NFlag() == 0 {
		return fmt.Errorf("no setting was given: see gitopsctl %s set --help", from.Name())
	}
	return err
}

func (c *cli) ingressCACmd() *cobra.Command {
	return &cobra.Command{
		Use:   "ca",
		Short: "Print the root certificate of the internal CA",
		Long: `Print the root certificate that clients need for routes with tls: internal.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl ingress ca > gitopsd-ca.crt",
		Args:    cobra.NoArgs,
		RunE: withSettings(c, api.IngressShow, func(_ context.Context, info api.IngressInfo) error {
			if info.CA == "" {
				return errors.New("the internal CA does not exist yet: deploy a route with tls: internal")
			}
			if c.structured() {
				return c.printData(map[string]string{"ca": info.CA})
			}
			_, err := fmt.Fprint(c.out, info.CA)
			return err
		}),
	}
}

func (c *cli) ingressRenewCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "renew HOST",
		Short: "Request a new certificate now",
		Long: `Request a new certificate for a host without waiting for its renewal or the next retry.
"gitopsctl get routes" shows the result.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl ingress renew shop.example.org",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			renewal := api.CertificateRenewal{Host: args[0]}
			return c.operate(ctx, api.IngressRenew.With(api.Operation{}, renewal))
		}),
	}
}

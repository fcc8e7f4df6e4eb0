package sources

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxPreviews      = 100
	maxForgeSettings = 32 << 10 // bytes
)

var (
	commitAuthor = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[^<>\pC]{1,100} <[^<>\s\pC]{1,200}>$`)
	})
	previewDomain = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.){0,8}[a-z][a-z0-9-]{0,62}$`)
	})
	invalidCheck = regexp.MustCompile(`(?m)^(` + forge.StatusPrefix + `|$)`) // the agent's own passes only after the deployment
)

// forgeClients holds the latest client of each source, so that its token and rate limit outlive one operation.
var forgeClients sync.Map

type cachedClient struct {
	forge.Client
	url         string
	plainHTTP   bool
	credentials admission.Credentials
}

func forgeClient(src admission.Source) (forge.Client, error) {
	stored, _ := forgeClients.Load(src.Name)
	c, ok := stored.(cachedClient)
	if ok && c.url == src.URL && c.plainHTTP == src.PlainHTTP && c.credentials == src.Credentials {
		return c.Client, nil
	}
	client, err := forge.New(src)
	if err == nil {
		forgeClients.Store(src.Name, cachedClient{client, src.URL, src.PlainHTTP, src.Credentials})
	}
	return client, err
}

// tokenIssuer lets a source without a token of its own fetch with the forge's credentials.
func tokenIssuer(src admission.Source) git.TokenIssuer {
	if src.Credentials.Forge == "" || src.Credentials.Token != "" {
		return nil
	}
	if client, err := forgeClient(src); err == nil {
		return client
	}
	return nil
}

// Check also validates the forge settings.
func (r *Reviews) Check(src admission.Source) error {
	if err := checkForge(src); err != nil {
		return fmt.Errorf("source %s: %w", src.Name, err)
	}
	return r.Sources.Check(src)
}

func checkForge(src admission.Source) error {
	settings := forge.Settings(src)
	previews, quota := settings.Previews, settings.Previews.Quota
	if settings.SigningKey != "" {
		if err := git.CheckSigningKey(settings.SigningKey); err != nil {
			return err
		}
	}
	switch {
	case len(src.Credentials.Forge) > maxForgeSettings:
		return errors.New("the forge settings exceed 32 KiB; check the key and token files")
	case settings.Author != "" && !commitAuthor().MatchString(settings.Author):
		return errors.New(`invalid --commit-author; use "Name <address>"`)
	case src.WaitFor != "" && settings.Kind == "":
		return errors.New("--wait-for reads checks from the forge; set --forge too")
	case src.WaitFor != "" && (len(src.WaitFor) > maxWaitFor || invalidCheck.MatchString(src.WaitFor)):
		return errors.New("invalid --wait-for; name checks of your CI in up to 2 KiB, and none that begins with gitopsd/")
	case settings == api.ForgeSpec{Author: settings.Author, SigningKey: settings.SigningKey}:
		return nil
	case src.Policy && previews != api.PreviewSpec{}:
		return errors.New("a policy source has no previews; remove --previews")
	case previews != api.PreviewSpec{} && (previews.Max < 1 || previews.Max > maxPreviews):
		return fmt.Errorf("set --previews to a number from 1 to %d", maxPreviews)
	case min(int64(previews.TTL), int64(quota.Tasks), int64(quota.CPU), int64(quota.Memory)) < 0:
		return errors.New("the lifetime and quota of previews must be positive")
	case previews.Domain != "" && !previewDomain().MatchString(previews.Domain):
		return errors.New("invalid --preview-domain; use a lowercase name such as preview.example.org")
	}
	_, err := forge.New(src)
	return err
}

// Test also checks the credentials and permissions on the forge.
func (r *Reviews) Test(ctx context.Context, src admission.Source) (api.SourceReport, error) {
	report, err := r.Sources.Test(ctx, src)
	if err != nil || !report.OK() || src.Credentials.Forge+src.WaitFor == "" {
		return report, err
	}
	detail, err := testForge(ctx, src, r.latestOf(src.Name).rules)
	if err != nil {
		detail = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	report.Steps = append(report.Steps, api.SourceStep{Name: "forge", OK: err == nil, Detail: detail})
	if err != nil {
		return report, nil
	}
	if warning := r.MergeWarning(ctx, src); warning != "" { // pushes still deploy
		report.Steps = append(report.Steps, api.SourceStep{Name: "merges", OK: true, Detail: "warning: " + warning})
	}
	if why := r.ChecksWarning(ctx, src); why.ID != "" { // CI may not have run yet
		report.Steps = append(report.Steps, api.SourceStep{Name: "checks", OK: why.ID == catalog.SourceCheckMissing, Detail: why.Message})
	}
	return report, nil
}

func testForge(ctx context.Context, src admission.Source, rules manifest.Automation) (string, error) {
	if err := checkForge(src); err != nil || forge.Settings(src).Kind == "" {
		return "none", err
	}
	client, err := forge.New(src)
	if err != nil {
		return "", err
	}
	self, err := client.Self(ctx)
	if !forge.IsOutage(err) {
		err = errors.Join(err, client.CheckAccess(ctx))
	}
	if src.FollowsTags() && err != nil && !forge.IsOutage(err) { // it deploys without writing
		return "note: pull requests get no plan: " + strings.ReplaceAll(err.Error(), "\n", "; "), nil
	}
	detail := self + " can comment and set commit statuses"
	if checker, ok := client.(forge.PushChecker); ok && err == nil && strings.HasPrefix(src.URL, "http") {
		if denied := checker.CheckPush(ctx); denied != nil && len(rules.ImageUpdates)+len(rules.Promotions) > 0 {
			err = fmt.Errorf("image updates and promotions cannot be pushed: %w", denied)
		} else if denied != nil {
			detail += ", but cannot push image updates"
		}
	}
	return detail, err
}

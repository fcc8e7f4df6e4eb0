package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"reflect"
	"slices"
	"time"

	"github.com/Masterminds/semver/v3"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Source is a Git source with its plaintext credentials, which exist only in memory.
type Source struct {
	state.Source
	Credentials Credentials
	Values      *manifest.Values // set only for Load
	// EnabledService, as STACK/SERVICE, makes Load include a service whose profile is not enabled.
	EnabledService string
	// DefaultTag is GITOPS_TAG for a commit that has no tag in the source's range.
	DefaultTag string
}

// Credentials authenticate access to a source.
type Credentials struct {
	Username   string `json:"username,omitempty"`
	Token      string `json:"token,omitempty"`
	PrivateKey string `json:"privateKey,omitempty"`
	Passphrase string `json:"passphrase,omitempty"`
	CA         string `json:"ca,omitempty"`
	Forge      string `json:"forge,omitempty"` // an encoded [api.ForgeSpec]
}

// Tip is the latest commit of a source, or the error from polling it.
type Tip struct {
	Source   string
	Revision manifest.Revision
	Err      error
}

// Loaded is a fetched, verified and rendered revision.
type Loaded struct {
	Bundle   *manifest.Bundle
	Policy   policy.Source // set for a policy source, whose Bundle has no stacks
	Unsigned *state.Reason // set if the signature is missing or the signer is not allowed
	// Incomplete is set if a submodule, an LFS object or a download could not be fetched. The load is then repeated.
	Incomplete bool
	// Read returns the bytes of a blob of the bundle.
	Read func(ref manifest.BlobRef) ([]byte, error)
	// Open streams a blob of the bundle. If it is nil, large files are read with Read too.
	Open func(ref manifest.BlobRef) (io.ReadCloser, error)

	valuesVersion string // of the stored values that it was rendered with
}

// Sources fetches and renders revisions. All methods are safe for concurrent use.
type Sources interface {
	// Run polls the followed sources until ctx ends. It calls tip for each new commit, each Trigger
	// and each failed poll. If tip fails, the same commit is delivered again later.
	Run(ctx context.Context, tip func(context.Context, Tip) error) error
	// Check validates the settings of a source without using the network.
	Check(src Source) error
	// Follow replaces the set of sources. Run immediately polls and delivers new or changed ones.
	Follow(sources []Source) error
	// Trigger requests an early poll of a source, or of all sources if it is "".
	Trigger(source string)
	// Load fetches, verifies and renders a revision. Without a commit it resolves the ref, by default
	// the followed one. For a policy source it reads the policy and reports errors in the Bundle.
	// Two stacks may share an Origins map only if their services are equal: admission recognizes
	// a cached rendering by it.
	Load(ctx context.Context, src Source, rev manifest.Revision) (*Loaded, error)
	// Newest resolves the tip of a source without fetching it.
	Newest(ctx context.Context, src Source) (manifest.Revision, error)
	// Relation reports how a commit relates to an earlier one.
	Relation(ctx context.Context, src Source, earlier, commit string) (accept.Relation, error)
	// Tidy deletes old checkouts.
	Tidy() error
	// Test checks access to a source step by step.
	Test(ctx context.Context, src Source) (api.SourceReport, error)
}

// Pacer is a [Sources] that polls quickly while someone works.
type Pacer interface {
	// Expect says that a commit may follow soon.
	Expect(source string)
	// Resume lets the next request pass, although the server has asked for a pause.
	Resume(source string)
	// Notify is Trigger for a webhook.
	Notify(source string)
	NextPolls() map[string]time.Time
}

// SourceOf converts an API request to a source. A policy source starts no tasks, so its first
// revision needs no approval.
func SourceOf(s api.SourceSpec) Source {
	verify := s.Verify
	if verify == "none" {
		verify = ""
	}
	// Credentials in the URL would be stored in clear text. A user name may be a token.
	if u, err := url.Parse(s.URL); err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.User != nil {
		password, _ := u.User.Password()
		s.Username = cmp.Or(s.Username, u.User.Username())
		s.Token = cmp.Or(s.Token, password)
		u.User = nil
		s.URL = u.String()
	}
	return Source{
		Source: state.Source{
			Name:     s.Name,
			URL:      s.URL,
			Branch:   s.Branch,
			Tag:      s.Tag,
			Path:     s.Path,
			Interval: s.Interval,
			Verify:   verify,
			Signers:  s.Signers,
			Known:    s.KnownHosts,
			Yes:      s.Yes || s.Policy,
			Policy:   s.Policy,

			PlainHTTP: s.PlainHTTP,
			TagRange:  s.TagRange,
			WaitFor:   s.WaitFor,
		},
		Credentials: Credentials{
			Username: s.Username, Token: s.Token, PrivateKey: s.Key, Passphrase: s.Passphrase, CA: s.CA,
			Forge: s.Forge.Encode(),
		},
	}
}

// settingsOf strips the sync progress from a source, so that its settings can be compared.
func settingsOf(s state.Source) state.Source {
	return state.Source{
		Name:     s.Name,
		URL:      s.URL,
		Branch:   s.Branch,
		Tag:      s.Tag,
		Path:     s.Path,
		Interval: s.Interval,
		Verify:   s.Verify,
		Signers:  s.Signers,
		Known:    s.Known,
		Auth:     s.Auth,
		Policy:   s.Policy,

		PlainHTTP: s.PlainHTTP,
		TagRange:  s.TagRange,
		WaitFor:   s.WaitFor,
	}
}

// OpenSource returns the settings of a source together with its unsealed credentials.
func (rv *Reviewer) OpenSource(s state.Source) (Source, error) {
	src := Source{Source: settingsOf(s)}
	if s.Auth == "" {
		return src, nil
	}
	return src, rv.cfg.Secrets.OpenJSON(s.Auth, &src.Credentials)
}

// ResolveTip queries the repository for the latest commit of a source.
func (rv *Reviewer) ResolveTip(ctx context.Context, s state.Source) (manifest.Revision, error) {
	src, err := rv.OpenSource(s)
	if err != nil {
		return manifest.Revision{}, err
	}
	rev, err := rv.cfg.Sources.Newest(ctx, src)
	return rev, localsource.Explain(rv.View(), rv.cfg.ID, &s, err)
}

func (rv *Reviewer) relationToAccepted(ctx context.Context, s state.Source, rev manifest.Revision) (accept.Relation, error) {
	switch {
	case s.Accepted.Commit == "":
		return accept.RelationFirst, nil
	case s.TagRange != "" && isLowerVersion(rev.Ref, s.Accepted.Ref): // even if it is on another branch
		return accept.RelationRewind, nil
	case s.Accepted.Commit == rev.Commit:
		return accept.RelationSame, nil
	}
	src, err := rv.OpenSource(s)
	if err != nil {
		return "", err
	}
	return rv.cfg.Sources.Relation(ctx, src, s.Accepted.Commit, rev.Commit)
}

// PlannedTag returns the GITOPS_TAG of a change that has no tag yet: the deployed one, or else the newest in range.
func PlannedTag(ctx context.Context, sources Sources, src Source, deployed manifest.Revision) string {
	if src.TagRange == "" {
		return ""
	}
	if deployed.Version() == "" {
		deployed, _ = sources.Newest(ctx, src) // without one, the plan says that the variable is unset
	}
	return deployed.Ref
}

func isLowerVersion(tag, other string) bool {
	version, err := semver.NewVersion(tag)
	otherVersion, otherErr := semver.NewVersion(other)
	return err == nil && otherErr == nil && version.LessThan(otherVersion)
}

// updateWatches passes changed sources to the watcher.
func (p *Pipeline) updateWatches() error {
	view := p.View()
	if p.watchedIndex > 0 {
		sources, whole := view.Since(p.watchedIndex, "sources")
		secrets, _ := view.Since(p.watchedIndex, "secrets")
		if whole && len(sources)+len(secrets) == 0 {
			p.watchedIndex = view.Index
			return nil
		}
	}
	p.watchedIndex = view.Index
	p.syncChangedValues()
	var want []Source
	for _, s := range view.Sources.All() {
		if s.Value.Removing {
			continue
		}
		src, err := p.OpenSource(s.Value)
		if err != nil {
			p.cfg.Logger.Error("failed to decrypt source credentials", "source", s.Value.Name, "err", err)
			continue
		}
		want = append(want, src)
	}
	if reflect.DeepEqual(want, p.watched) {
		return nil
	}
	if err := p.cfg.Sources.Follow(want); err != nil {
		p.watchedIndex = 0 // retry on the next call
		return fmt.Errorf("watch sources: %w", err)
	}
	p.watched = want
	return nil
}

// Forget drops the cached revision of a source. It must run in the decision loop.
func (p *Pipeline) Forget(source string) {
	p.forgotten[source]++
	delete(p.revisions, source)
	delete(p.accepted, source)
	p.latest.Delete(source)
}

// Reload has a source fetched and verified again after it was rewritten. It must run in the
// decision loop.
func (p *Pipeline) Reload(s state.Source, credentials Credentials) {
	p.Forget(s.Name)
	if rules, exists := PolicySource(p.View()); exists && rules.Trouble != nil && !s.Policy { // it may name this source
		p.Forget(rules.Name)
		p.cfg.Sources.Trigger(rules.Name)
	}
	src := Source{Source: settingsOf(s), Credentials: credentials}
	// The watcher polls a source with new settings by itself.
	if slices.ContainsFunc(p.watched, func(w Source) bool { return reflect.DeepEqual(w, src) }) {
		p.cfg.Sources.Trigger(s.Name)
	}
}

// RecordError stores why a source cannot be synced, unless the same error is stored already.
// Version conflicts are retried and not recorded. It must run in the decision loop.
func (p *Pipeline) RecordError(ctx context.Context, source string, cause error) error {
	if errors.Is(cause, control.ErrConflict) {
		return nil
	}
	e, ok := p.View().Sources.Get(source)
	why := state.Reason{ID: catalog.SourceFetch, Message: cause.Error()}
	if errors.Is(cause, errNoPolicy) {
		why.ID = catalog.PolicyMissing
	}
	if !ok || (e.Value.Trouble != nil && *e.Value.Trouble == why) {
		return nil
	}
	next := e.Value
	next.Trouble = &why
	plan := plan.Plan{
		Steps: []plan.Step{{Action: plan.ActFail, Source: source, Reason: why}},
		Items: []state.Item{{state.Put(source, e.Version, next)}},
	}
	return p.ProposePlan(ctx, &plan, p.View())
}

// ReloadAll has every source admitted again. It must run in the decision loop.
func (p *Pipeline) ReloadAll() {
	clear(p.revisions)
	clear(p.accepted)
	p.cfg.Sources.Trigger("")
}

// MergeAdvisor is a [Sources] that can tell whether a source would refuse the commits that its forge creates, or
// wait for their checks in vain.
type MergeAdvisor interface {
	MergeWarning(context.Context, Source) string
	ChecksWarning(context.Context, Source) state.Reason
}

package admission

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// loadWithStores renders a revision of the followed ref with the values that its stacks take from secret stores.
// Plans and previews do not come here, so they read nothing.
func (p *Pipeline) loadWithStores(ctx context.Context, src Source, rev manifest.Revision) (*Loaded, error) {
	loaded, err := p.load(ctx, src, rev)
	stores := p.cfg.Secrets.Stores
	if err != nil || stores == nil || src.Policy || loaded.Unsigned != nil {
		return loaded, err
	}
	// A revision with errors may not show all references.
	isPartial := slices.ContainsFunc(loaded.Bundle.Problems, func(p manifest.Problem) bool {
		return p.Severity == manifest.Error && p.Stack == ""
	})
	unread, err := stores.Supply(ctx, p.Leader, src.Name, loaded.Bundle.StoreReads, isPartial)
	if err == nil && loaded.valuesVersion != sealedvalues.ValuesVersion(p.View(), src.Name) {
		loaded, err = p.load(ctx, src, rev)
	}
	if err != nil {
		return nil, err
	}
	failUnread(loaded, unread)
	return loaded, nil
}

// failUnread fails the stacks that were rendered without the values of a reference. causes explains them.
func failUnread(loaded *Loaded, causes []manifest.Problem) {
	failReads(loaded, func(p manifest.Problem) string {
		if i := slices.IndexFunc(causes, func(c manifest.Problem) bool { return c.Line == p.Line }); i >= 0 {
			return causes[i].Message
		}
		return p.Message
	})
}

// failRefused fails the stacks of a plan that refer to a path that their source may not read.
func (rv *Reviewer) failRefused(loaded *Loaded) {
	source := loaded.Bundle.Source
	failReads(loaded, func(p manifest.Problem) string {
		if rv.cfg.Secrets.Stores == nil {
			return ""
		}
		origin := p.Subject // a bundle from a client has no StoreReads
		store, path, _ := strings.Cut(origin, ":")
		if why := rv.cfg.Secrets.Stores.Refusal(source, manifest.StoreRead{Store: store, Path: path}); why != "" {
			return "cannot read " + origin + ": " + why
		}
		return ""
	})
}

// failReads turns the notice of an unread reference into an error of its stack, if explain returns a message for it.
func failReads(loaded *Loaded, explain func(manifest.Problem) string) {
	b := *loaded.Bundle
	for _, p := range loaded.Bundle.Problems {
		if p.Rule != manifest.RuleStoreUnread {
			continue
		}
		if p.Message = explain(p); p.Message == "" {
			continue
		}
		p.Severity = manifest.Error
		// Its other problems may follow from the missing values.
		b.Problems = append(slices.DeleteFunc(slices.Clone(b.Problems), func(o manifest.Problem) bool {
			return o.Stack == p.Stack && (o.Rule != p.Rule || o.Severity != manifest.Error)
		}), p)
		b.Stacks = slices.DeleteFunc(slices.Clone(b.Stacks), func(s manifest.Stack) bool { return s.Name == p.Stack })
		loaded.Incomplete = true
	}
	loaded.Bundle = &b
}

// admitRotatedValues admits the accepted revision again while its repository is unreachable, because leased
// credentials expire regardless. It needs the revision in this node's copy of the repository.
func (p *Pipeline) admitRotatedValues(ctx context.Context, source string) {
	var s state.Source
	var isDue bool
	err := p.Do(ctx, func() error {
		e, _ := p.View().Sources.Get(source)
		in := p.revisions[source]
		s, isDue = e.Value, in != nil && len(in.loaded.Bundle.StoreReads) > 0 && p.hasOldValues(source, in)
		return nil
	})
	if err != nil || !isDue || s.Seen != s.Accepted {
		return
	}
	if err := p.Admit(ctx, s, s.Accepted); err != nil {
		p.cfg.Logger.Warn("failed to apply rotated values", "source", source, "err", err)
	}
}

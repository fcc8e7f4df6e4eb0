package admission

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// load renders a revision with the source's stored variables and SOPS keys.
func (rv *Reviewer) load(ctx context.Context, src Source, rev manifest.Revision) (*Loaded, error) {
	return rv.loadWith(ctx, src, rev, func(*manifest.Values) {})
}

// loadEarlier is load for a commit that may be from before a file was encrypted.
func (rv *Reviewer) loadEarlier(ctx context.Context, src Source, rev manifest.Revision) (*Loaded, error) {
	return rv.loadWith(ctx, src, rev, func(values *manifest.Values) { values.Encrypted = nil })
}

func (rv *Reviewer) loadWith(
	ctx context.Context, src Source, rev manifest.Revision, adjust func(*manifest.Values),
) (*Loaded, error) {
	view := rv.View()
	var err error
	if src.Values, err = rv.cfg.Secrets.Values(view, src.Name); err != nil {
		return nil, err
	}
	adjust(src.Values)
	loaded, err := rv.cfg.Sources.Load(ctx, src, rev)
	if err != nil {
		return nil, localsource.Explain(view, rv.cfg.ID, &src.Source, err)
	}
	own := *loaded
	if err := rv.buildUnpullable(ctx, src, rev, &own); err != nil {
		return nil, err
	}
	own.valuesVersion = sealedvalues.ValuesVersion(view, src.Name)
	return &own, nil
}

// hasOldValues reports whether a variable or key changed after a revision was rendered.
func (p *Pipeline) hasOldValues(source string, in *revision) bool {
	return in.loaded.valuesVersion != sealedvalues.ValuesVersion(p.View(), source)
}

// syncChangedValues has the sources with old values admitted again. It must run in the decision loop.
func (p *Pipeline) syncChangedValues() {
	for source, in := range p.revisions {
		// Once per change: the watcher retries a failed sync by itself, with backoff.
		version := sealedvalues.ValuesVersion(p.View(), source)
		if requested := in.requestedValues; version != in.loaded.valuesVersion &&
			(requested == nil || *requested != version) {
			next := *in
			next.requestedValues = &version
			p.revisions[source] = &next
			p.cfg.Sources.Trigger(source)
		}
	}
}

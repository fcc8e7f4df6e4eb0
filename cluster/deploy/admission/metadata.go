package admission

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// metadata holds the latest [manifest.Metadata] by "STACK/CONTAINER", for the reviews of stored releases. It is kept out
// of the releases so that it never causes a deployment.
const metadata state.Records[manifest.Metadata] = "policy-metadata"

func init() { state.Declare(metadata) }

// maxMetadataRecord keeps a record within one entry of the Raft log.
const maxMetadataRecord = 128 << 10

func storedMetadata(v *state.View, stack string) map[string]manifest.Metadata {
	all := map[string]manifest.Metadata{}
	for key, e := range metadata.Below(v, stack+"/") {
		all[key[len(stack)+1:]] = e.Value
	}
	return all
}

// publishMetadata updates the records that describe an accepted revision outside of its releases.
func (p *Pipeline) publishMetadata(ctx context.Context, b *manifest.Bundle, unchanged map[string]bool) error {
	v := p.View()
	source, _ := v.Sources.Get(b.Source)
	if source.Value.Accepted != b.Revision {
		return nil
	}
	items := append(podChanges(v, b), encryptedFileChanges(v, b)...)
	for key, e := range metadata.All(v) {
		if stack, _, _ := strings.Cut(key, "/"); !v.Stacks.Has(stack) {
			items = append(items, state.Item{metadata.Delete(key, e.Version)})
		}
	}
	for i := range b.Stacks {
		spec := &b.Stacks[i]
		e := v.Stacks.Ref(spec.Name)
		if unchanged[spec.Name] || e == nil || e.Value.Source != b.Source {
			continue
		}
		isApplied := e.Value.Applied != nil && e.Value.Applied.Release == e.Value.Wanted.Release
		if isApplied || e.Value.Wanted.Decision == state.DecisionAccepted {
			items = append(items, metadataChanges(v, &e.Value, spec)...)
		}
	}
	return control.ProposeAll(ctx, p.Leader, "leader", items)
}

func metadataChanges(v *state.View, stack *state.Stack, spec *manifest.Stack) (items []state.Item) {
	for _, name := range state.Keys(spec.Metadata) {
		key := state.ServiceKey(spec.Name, name)
		value := spec.Metadata[name]
		if !metadata.Has(v, key, value) && len(manifest.Canonical(value)) <= maxMetadataRecord {
			items = append(items, state.Item{metadata.Set(key, value)})
		}
	}
	for key, e := range metadata.Below(v, spec.Name+"/") {
		name := key[len(spec.Name)+1:]
		hadService := func(o state.Outcome) bool {
			release, _ := v.Releases.Get(o.Release)
			return release.Value.Services[name] != ""
		}
		mayReturn := spec.Service(name) == nil && (hadService(stack.Outcome) || slices.ContainsFunc(stack.History, hadService))
		if _, isCurrent := spec.Metadata[name]; !isCurrent && !mayReturn {
			items = append(items, state.Item{metadata.Delete(key, e.Version)})
		}
	}
	return items
}

func encryptedFileChanges(v *state.View, b *manifest.Bundle) (items []state.Item) {
	if slices.ContainsFunc(b.Problems, func(p manifest.Problem) bool { return p.Stack == "" && p.Severity == manifest.Error }) {
		return nil // the revision may not list all its stacks
	}
	files := sealedvalues.EncryptedFiles
	for source, e := range files.All(v) {
		if !v.Sources.Has(source) || source == b.Source && len(b.Encrypted) == 0 {
			items = append(items, state.Item{files.Delete(source, e.Version)})
		}
	}
	fits := len(manifest.Canonical(b.Encrypted)) <= maxMetadataRecord
	if len(b.Encrypted) > 0 && fits && !files.Has(v, b.Source, b.Encrypted) {
		items = append(items, state.Item{files.Set(b.Source, b.Encrypted)})
	}
	return items
}

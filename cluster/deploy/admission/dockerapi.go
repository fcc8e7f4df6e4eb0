package admission

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DockerGrants replicates the `dockerAPI` settings under the empty name, because only the leader
// loads the policy source.
const DockerGrants state.Records[policy.DockerGrants] = "docker-grants"

func init() { state.Declare(DockerGrants) }

// resolveDockerSockets applies the policy's choice of socket.
func (in *revision) resolveDockerSockets(engine *policy.Engine) {
	for i := range in.loaded.Bundle.Stacks {
		if spec, changed := engine.ResolveDockerSockets(in.loaded.Bundle.Stacks[i]); changed {
			in.replaceStack(i, spec)
		}
	}
}

// replaceStack copies what it changes, because revisions share their stacks.
func (in *revision) replaceStack(i int, spec manifest.Stack) {
	loaded, bundle, hardened := *in.loaded, *in.loaded.Bundle, *in.stacks[spec.Name]
	bundle.Stacks, in.stacks = slices.Clone(bundle.Stacks), maps.Clone(in.stacks)
	hardened.spec, hardened.hash = spec, reviewHash(&spec)
	bundle.Stacks[i], in.stacks[spec.Name] = spec, &hardened
	loaded.Bundle, in.loaded = &bundle, &loaded
}

// publishDockerGrants keeps [DockerGrants] equal to the active policy.
func (p *Pipeline) publishDockerGrants(ctx context.Context) error {
	v, engine := p.View(), p.engine.Load()
	if engine == nil {
		return nil
	}
	grants := engine.DockerGrants()
	if stored, _ := DockerGrants.Get(v, ""); maps.Equal(stored.Value, grants) {
		return nil
	}
	return control.ProposeAll(ctx, p.Leader, "leader", []state.Item{{DockerGrants.Set("", grants)}})
}

// publishExposedPorts updates [state.ExposedPorts] after a revision was accepted.
func (p *Pipeline) publishExposedPorts(ctx context.Context, b *manifest.Bundle) error {
	v := p.View()
	var items []state.Item
	for name, e := range state.ExposedPorts.All(v) {
		if spec, _, _ := strings.Cut(name, "/"); v.Specs.Ref(spec) == nil {
			items = append(items, state.Item{state.ExposedPorts.Delete(name, e.Version)})
		}
	}
	source, _ := v.Sources.Get(b.Source)
	if source.Value.Accepted == b.Revision {
		for i := range b.Stacks {
			items = append(items, exposedPortChanges(v, b.Source, &b.Stacks[i])...)
		}
	}
	return control.ProposeAll(ctx, p.Leader, "leader", items)
}

func exposedPortChanges(v *state.View, source string, stack *manifest.Stack) (items []state.Item) {
	stored, _ := v.Stacks.Get(stack.Name)
	release := v.Releases.Ref(stored.Value.Wanted.Release)
	if release == nil || stored.Value.Source != source {
		return nil
	}
	for i := range stack.Services {
		service := &stack.Services[i]
		for j := range service.Containers {
			container := service.Containers[j].Name
			name := release.Value.Services[service.Name] + "/" + stack.Name + "/" + container
			if old, _ := state.ExposedPorts.Get(v, name); !slices.Equal(old.Value, stack.Exposed[container]) {
				items = append(items, state.Item{state.ExposedPorts.Set(name, stack.Exposed[container])})
			}
		}
	}
	return items
}

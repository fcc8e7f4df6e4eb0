// Package adoption is the daemon's part of taking over a Docker Compose project: it describes where
// data belongs, imports images, and starts the stack on the node that received the data. It also serves eject.
package adoption

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/disk/writablemount"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type handlers struct {
	feature.Host
	images Images
}

// New returns the feature.
func New(host feature.Host, images Images) feature.Feature {
	h := handlers{host, images}
	return feature.Feature{
		Operations: []feature.Operation{
			feature.On(api.Adopt, adopt), feature.On(api.ReleaseSubnets, releaseSubnets),
			feature.On(api.Eject, eject), feature.On(api.RecordValuesExport, recordValuesExport),
		},
		Routes: []api.Route{
			api.GetLayout.Handle(h.layout), api.ImportImages.Handle(h.importImages), api.ImportDigest.Handle(h.importDigest),
			api.GetDeparture.Handle(h.departure), api.ExportImage.Handle(h.exportImage), api.WriteValues.Handle(h.writeValues),
			api.MarkPulled.Handle(h.markPulled),
		},
	}
}

func (h handlers) layout(ctx context.Context, _ api.Reader, q api.StackQuery) (api.Layout, error) {
	v := h.View()
	out, err := h.nodeLayout(ctx, v, q.Stack)
	stored, _ := v.Stacks.Get(q.Stack)
	if applied := stored.Value.Applied; err != nil || applied == nil || applied.Release != stored.Value.Wanted.Release {
		return out, err
	}
	stack, isComplete := v.Rendered(stored.Value.Applied.Release)
	out.Current = isComplete
	err = h.describeContainers(ctx, v, &stack, &out)
	return out, err
}

// nodeLayout returns the part of a layout that does not depend on a release.
func (h handlers) nodeLayout(ctx context.Context, v *state.View, stack string) (api.Layout, error) {
	node, _ := v.Nodes.Get(h.ID)
	boot, _, _ := strings.Cut(node.Value.Boot, "+")
	out := api.Layout{Node: h.ID, Boot: boot, DataRoot: node.Value.DataRoot, IsEjected: v.IsEjected(stack)}
	out.NodeName, out.CarriesFiles = v.NodeName(h.ID), true
	if stack == "" {
		out.Stacks = locateStacks(v)
	}
	describeData(v, stack, &out)
	if stack != "" && h.Worker != nil {
		for _, l := range h.Worker.LayersOf(ctx, stack) {
			out.Layers = append(out.Layers,
				api.LayerLayout{Container: state.ServiceKey(stack, l.Container), Dir: l.Dir, Created: l.Created, Started: l.Started})
		}
	}
	err := h.describeWrites(ctx, v, stack, &out)
	return out, err
}

func (h handlers) describeContainers(ctx context.Context, v *state.View, stack *manifest.Stack, out *api.Layout) error {
	out.DependsOn = stack.DependsOn
	out.Containers = map[string]api.ContainerLayout{}
	out.Networks = networkLayouts(v, stack)
	out.KeepsHostnames = true
	for i := range stack.Services {
		for _, c := range stack.Services[i].StartOrder() {
			if c.PreStart { // Docker keeps no container for it
				continue
			}
			mounts, err := h.mountsOf(ctx, out.DataRoot, stack, c)
			if err != nil {
				return err
			}
			container := api.ContainerLayout{Service: stack.Services[i].Name, Mounts: mounts, EnvHashes: envHashes(c)}
			container.Process = processLayout(&stack.Services[i], c)
			if len(c.Builds) == 0 {
				container.Image = c.Image
				container.Platform = c.Platform
			}
			out.Containers[c.Name] = container
		}
	}
	return nil
}

// locateStacks describes each stack as Git has it. One that lacks the values of its Docker host has no release yet.
func locateStacks(v *state.View) (out []api.StackLocation) {
	for name, e := range v.Stacks.All() {
		wanted, _ := v.Releases.Get(e.Value.Wanted.Release)
		out = append(out, api.StackLocation{Name: name, Dir: e.Value.Dir, Node: e.Value.Node, Project: wanted.Value.Stack.Project})
	}
	return out
}

// describeWrites inspects this node's copies, because their records may be minutes old.
func (h handlers) describeWrites(ctx context.Context, v *state.View, stack string, out *api.Layout) error {
	if stack == "" {
		return nil
	}
	for id, files := range volumes.WrittenTo(v, stack) {
		node, _ := v.Nodes.Get(id)
		if id != h.ID && len(files.Files) > 0 {
			out.Written = append(out.Written, api.WrittenMount{Source: files.Source, Path: files.Path, Node: node.Value.Name})
		}
	}
	out.WrittenDir = filepath.Join(writablemount.Dir(out.DataRoot), stack)
	if _, err := os.Stat(out.WrittenDir); os.IsNotExist(err) {
		return nil
	}
	all, err := h.Worker.SweepWorkCopies(ctx)
	for _, files := range all {
		if files.Stack == stack && len(files.Files) > 0 {
			out.Written = append(out.Written, api.WrittenMount{Source: files.Source, Path: files.Path})
		}
	}
	return err
}

func envHashes(c *manifest.Container) map[string]string {
	out := map[string]string{}
	for name, value := range c.Env {
		if len(manifest.Placeholders(value)) == 0 && !strings.Contains(value, "{{") {
			out[name] = manifest.Hash(value)
		}
	}
	return out
}

func (h handlers) mountsOf(
	ctx context.Context, root string, stack *manifest.Stack, c *manifest.Container,
) (map[string]api.MountLayout, error) {
	out := map[string]api.MountLayout{}
	for _, use := range c.Secrets {
		out[use.Target] = api.MountLayout{}
		if h.View().Secrets.Ref(use.Secret) == nil {
			out[use.Target] = api.MountLayout{Secret: use.Secret}
		}
	}
	for _, m := range c.AllMounts() {
		switch {
		case m.Kind == manifest.MountAnonymous:
		case m.Checkout && m.Digest == "":
			out[m.Target] = api.MountLayout{Checkout: m.Source, ReadOnly: m.ReadOnly}
		case m.Kind == manifest.MountContent && !m.Seed:
			path, err := h.Worker.ContentPath(ctx, m)
			if err != nil {
				return nil, err
			}
			layout := api.MountLayout{Committed: path, ReadOnly: m.ReadOnly}
			if m.Checkout {
				layout.Checkout = m.Source
			}
			out[m.Target] = layout
		default:
			layout := dataLayout(root, stack, m)
			layout.ReadOnly = m.ReadOnly && layout.Path != ""
			out[m.Target] = layout
		}
	}
	return out, nil
}

func dataLayout(root string, stack *manifest.Stack, m manifest.Mount) (out api.MountLayout) {
	record := state.Volume{Name: data.VolumeName(stack.Name, "", 0, m), Kind: m.Kind, Stack: stack.Name}
	hasPath, isLocal := true, m.Local()
	switch m.Kind {
	case manifest.MountBind:
	case manifest.MountData, manifest.MountContent:
		record.Own = stack.DataRoot == ""
	case manifest.MountVolume:
		if i := slices.IndexFunc(stack.Volumes, func(v manifest.Volume) bool { return v.Name == m.Source }); i >= 0 {
			declared := stack.Volumes[i]
			record.Own, isLocal = declared.Own(), isLocal && declared.Local()
			hasPath = !declared.Bind() && !declared.HasDevice()
		}
	default:
		return out
	}
	if hasPath {
		out.Path = volume.Dir(root, stack.DataRoot, record)
	}
	if isLocal {
		out.Volume = &record
	}
	return out
}

func adopt(ctx context.Context, r feature.Request, data api.AdoptedData) (api.Result, error) {
	return commitInLoop(ctx, r, "started "+r.Stack+" with data from Docker", func() (state.Item, error) {
		changes, err := adoptionChanges(r.Leader, r.Operation, data.Volumes)
		if err != nil {
			return nil, err
		}
		names, err := keepHostnames(r.Leader.View(), r.Stack, data.Hostnames)
		return append(changes, names...), err
	})
}

var validHostname = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// keepHostnames returns the changes that replace the host names of a stack's slots.
func keepHostnames(v *state.View, stack string, names []api.AdoptedHostname) (changes state.Item, err error) {
	wanted := map[string]string{}
	for _, h := range names {
		if !validHostname.MatchString(h.Name) {
			return nil, api.Invalidf("invalid host name %.80q", h.Name)
		}
		wanted[state.SlotKey(state.ServiceKey(stack, h.Service), h.Slot)] = h.Name
	}
	for slot, e := range state.Hostnames.Below(v, stack+"/") { // of an adoption that was undone
		if wanted[slot] == "" {
			changes = append(changes, state.Hostnames.Delete(slot, e.Version))
		}
	}
	for _, slot := range state.Keys(wanted) {
		changes = append(changes, state.Hostnames.Set(slot, wanted[slot]))
	}
	return changes, nil
}

// commitInLoop computes and commits changes in the decision loop, because they touch services and tasks.
func commitInLoop(
	ctx context.Context, r feature.Request, message string, compute func() (state.Item, error),
) (api.Result, error) {
	results := make(chan api.Result, 1)
	err := r.Leader.Do(ctx, func() error {
		changes, err := compute()
		if err != nil {
			return err
		}
		result, err := r.Commit(ctx, message, changes...)
		results <- result
		return err
	})
	if err != nil {
		return api.Result{}, err
	}
	return <-results, nil
}

// requireStopped returns the hold of a stack that has no running task.
func requireStopped(v *state.View, stack string) (state.Entry[state.Hold], error) {
	hold, isHeld := state.Holds.Get(v, taskops.HoldName(stack))
	if !isHeld || len(deployment.UnstoppedTasks(v, stack, state.Hold{})) > 0 {
		return hold, api.Conflictf("stack %s was started during the adoption; stop it and try again", stack)
	}
	return hold, nil
}

func adoptionChanges(s control.State, op api.Operation, vols []state.Volume) (state.Item, error) {
	v := s.View()
	hold, err := requireStopped(v, op.Stack)
	if err != nil {
		return nil, err
	}
	if v.Nodes.Ref(op.Node) == nil {
		return nil, api.NotFoundf("node", op.Node, v.Nodes.Keys())
	}
	stack, _ := v.Stacks.Get(op.Stack)
	listed := v.ListedNode(&stack.Value)
	if listed != "" && listed != v.NodeName(op.Node) {
		return nil, api.Conflictf("stack %s is listed for node %s; run adopt there", op.Stack, listed)
	}
	changes := append(operate.ResetRollouts(v, op.Stack, s.Now().Log), machine.Settle(v, op.Stack, op.Node)...)
	changes = append(changes, operate.EndFormerEjections(v, op.Stack)...)
	for _, e := range v.Volumes.Below(op.Node + "/") {
		if e.Value.Kind.IsWorkCopy() && e.Value.Stack == op.Stack { // an undo has moved its files away
			changes = append(changes, identity.Clear(v, e.Value)...)
		}
	}
	for _, vol := range vols {
		for id, node := range v.Nodes.All() {
			other := v.Volumes.Ref(state.VolumeKey(id, vol.Kind, vol.Name))
			// The volumes of a listed stack belong to its machine, so another stack's namesake is no copy.
			hasCopy := id != op.Node && other != nil && (listed == "" || other.Value.Stack == op.Stack)
			if hasCopy && vol.Kind != manifest.MountBind {
				return nil, api.Conflictf("node %s also has volume %s; run `gitopsctl volume forget` for that copy",
					node.Value.Name, vol.Name)
			}
		}
		vol.Stack, vol.Node, vol.Removing = op.Stack, op.Node, nil
		if c := volumes.FindConflict(v, volumes.VolumeChoose, "", vol); c != nil {
			return nil, api.Conflictf("volume %s is busy: %s", vol.Name, c)
		}
		changes = append(changes, identity.Clear(v, vol)...) // of an adoption that was undone
		if key := state.VolumeKey(vol.Node, vol.Kind, vol.Name); v.Volumes.Ref(key) == nil {
			changes = append(changes, state.Set(key, vol))
		}
	}
	return append(changes, state.Holds.Delete(taskops.HoldName(op.Stack), hold.Version)), nil
}

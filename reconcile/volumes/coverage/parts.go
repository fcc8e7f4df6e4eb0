package coverage

import (
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HasBackups reports whether a stack has a backup policy: in its applied release, or until its data has moved.
func HasBackups(v *state.View, stack string) bool {
	_, rel := Applied(v, stack)
	return rel.Stack.HasBackups || slices.ContainsFunc(waitingServices(v, stack, rel), func(name string) bool {
		return MemberOf(v, stack, name).Spec.Backup != nil
	})
}

// PartsOf returns the backed-up volumes of a stack, grouped by snapshot.
func PartsOf(v *state.View, name string) (parts []volumes.Part) { return New(v).PartsOf(name) }

// PartsOf is [PartsOf] with an index that exists already.
func (c *Index) PartsOf(stack string) []volumes.Part {
	return c.WithoutLeftOut(stack, c.StackCandidates(stack))
}

// CandidatesOf is [PartsOf] for a new backup, which measures again what the last one has left out.
func CandidatesOf(v *state.View, stack string) []volumes.Part {
	return New(v).StackCandidates(stack)
}

// StackCandidates is [CandidatesOf] with an index that exists already.
func (c *Index) StackCandidates(stack string) (parts []volumes.Part) {
	if !HasBackups(c.View, stack) {
		return nil
	}
	for _, m := range MembersOf(c.View, stack) {
		if m.Spec.Backup != nil {
			parts = append(parts, c.Candidates(m)...)
		}
	}
	return parts
}

// ServiceParts returns what a backup of a service would save, according to the last measurements.
func (c *Index) ServiceParts(m Member) []volumes.Part {
	return WithoutTooLarge(c.WithoutLeftOut(m.Stack.Name, c.Candidates(m)))
}

// HasNothingToSave reports whether a service has the default policy, and no data that it would back up.
func (c *Index) HasNothingToSave(m Member) bool {
	return m.Spec.Backup != nil && volumes.IsPlainDefault(m.Spec.Backup) && len(c.ServiceParts(m)) == 0
}

// Candidates returns a part for each slot with its own volumes. The shared volumes of a node join
// its first slot. Large directories and shared storage have separate parts.
func (c *Index) Candidates(m Member) (parts []volumes.Part) {
	v, stack, rel, spec := c.View, m.Stack, m.Release, m.Spec
	origin := volumes.BackupOriginOf(v, stack, spec)
	if m.IsWaiting {
		origin.Revision = v.Services.Ref(m.Key()).Value.Revision
	}
	for _, e := range v.Volumes.All() { // anonymous volumes come first on each node
		vol := e.Value
		if vol.Removing != nil || !c.selects(m, vol) || c.IsSavedByOther(m, vol) {
			continue
		}
		role := data.RoleOf(v, vol)
		if role == data.CopyRejected && !IsGlobal(spec) {
			continue
		}
		at := slices.IndexFunc(parts, func(p volumes.Part) bool {
			return p.Node == vol.Node && (vol.Slot == 0 || p.Slot == vol.Slot)
		})
		isDump := spec.Backup.Consistency == manifest.ConsistencyDump
		if at >= 0 && isDump && vol.Kind.IsWorkCopy() && parts[at].Slot > 0 { // the dump is of the image's volume
			continue
		}
		if at < 0 {
			part := volumes.Part{BackupOrigin: origin, Node: vol.Node, Slot: vol.Slot, IsUnreachable: !volumes.IsReachable(v, vol.Node)}
			if IsGlobal(spec) {
				part.Replica = vol.Node
			} else if vol.Slot > 0 {
				part.Replica = strconv.Itoa(vol.Slot)
			}
			at, parts = len(parts), append(parts, part)
		}
		parts[at].Add(vol, rel.Stack.HostPathOf(vol.Kind, vol.Name))
		if role == data.CopySplit {
			parts[at].Separate(v, stack.Name)
		}
	}
	if len(parts) == 0 && spec.Backup.Consistency == manifest.ConsistencyDump {
		isBarred := func(p volumes.Part) bool { return !m.IsMeantFor(v, p.Node) }
		return slices.DeleteFunc(hostPathParts(v, origin, &rel.Stack, spec), isBarred)
	}
	separateHostPaths(parts)
	return append(c.splitLarge(parts), c.sharedParts(m, origin)...)
}

// separateHostPaths gives the host paths of each node their own series of snapshots.
func separateHostPaths(parts []volumes.Part) {
	for i := range parts {
		if len(parts) > 1 && parts[i].Replica == "" && len(parts[i].HostPaths) > 0 {
			parts[i].Replica = parts[i].Node
		}
	}
}

// hostPathParts returns a part for each node on which a service keeps data on host paths or devices.
// Unrelated services may mount the same path on other nodes, so the service's tasks select the nodes.
func hostPathParts(v *state.View, origin state.BackupOrigin, stack *manifest.Stack, spec *manifest.Service) []volumes.Part {
	nodes := map[string]bool{}
	for _, e := range v.TasksOf(state.ServiceKey(stack.Name, spec.Name)) {
		nodes[e.Value.Node] = true
	}
	var parts []volumes.Part
	for _, e := range v.Volumes.All() {
		vol := e.Value
		isUsed := nodes[vol.Node] || (len(nodes) == 0 && vol.Stack == stack.Name && !vol.Orphan)
		if !isUsed || !volumes.IsInBackupPolicy(stack.Name, spec, vol) || volumes.IsPortable(stack, vol) {
			continue
		}
		if len(parts) == 0 || parts[len(parts)-1].Node != vol.Node {
			parts = append(parts, volumes.Part{BackupOrigin: origin, Node: vol.Node, InPlace: true})
		}
		last := &parts[len(parts)-1]
		last.Volumes = append(last.Volumes, vol)
	}
	for i := range parts {
		if IsGlobal(spec) || len(parts) > 1 {
			parts[i].Replica = parts[i].Node
		}
	}
	return parts
}

// FollowVolumes updates the parts whose volumes have moved.
func FollowVolumes(v *state.View, parts []volumes.Part) {
	for i := range parts {
		p := &parts[i]
		replica, _ := volumes.SplitReplica(p.Replica)
		if len(p.Volumes) == 0 || replica == p.Node || p.IsShared || v.Volumes.Ref(volumes.Key(p.Volumes[0])) != nil {
			continue
		}
		for node := range v.Nodes.All() {
			first := p.Volumes[0]
			e, _ := v.Volumes.Get(state.VolumeKey(node, first.Kind, first.Name))
			if e.Value.Stack == first.Stack && data.RoleOf(v, e.Value) != data.CopyRejected {
				p.Node = node
			}
		}
		p.Volumes = slices.Clone(p.Volumes)
		for k := range p.Volumes {
			p.Volumes[k].Node = p.Node
		}
	}
}

// WithoutDuplicates keeps data that several services back up in one part only: the outermost, or the first.
func WithoutDuplicates(parts []volumes.Part) (unique []volumes.Part) {
	for i, part := range parts {
		for k, other := range parts {
			part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
				return k != i && other.Node == part.Node &&
					slices.ContainsFunc(other.Volumes, func(o state.Volume) bool {
						return volumes.ContainsVolume(o, vol) && (k < i || !volumes.ContainsVolume(vol, o))
					})
			})
		}
		if len(part.Volumes) > 0 {
			unique = append(unique, part)
		}
	}
	return unique
}

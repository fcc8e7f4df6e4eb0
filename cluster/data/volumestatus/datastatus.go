package volumestatus

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says for each piece of data whether it could be restored.

// DataItem is a volume with the part that backs it up. Without a policy, the part only locates the volume.
type DataItem struct {
	Stack  string
	Part   volumes.Part
	Volume state.Volume
}

// DataItems returns an item for each volume of the stacks that match.
func DataItems(v *state.View, matches func(stack string) bool) (items []DataItem) {
	c := coverage.New(v)
	covered := map[string]DataItem{}
	for stack := range v.Stacks.All() {
		if !matches(stack) {
			continue
		}
		for _, part := range c.StackCandidates(stack) {
			for _, vol := range part.Volumes {
				part.LeaveOut(vol, c.DeclaredGaps(stack, part, vol))
				covered[volumes.Key(vol)] = DataItem{stack, part, vol}
			}
		}
	}
	for key, e := range v.Volumes.All() {
		item, isCovered := covered[key]
		if !isCovered {
			item = uncoveredItem(c, e.Value, matches)
		}
		isGone := e.Value.Kind == manifest.MountBind && (identity.IsMissing(v, e.Value) || !v.Nodes.Has(e.Value.Node))
		if e.Value.Kind == manifest.VolumeSuperseded || isGone && !volumes.IsUsed(v, e.Value) { // as after a move
			continue
		}
		if matches(item.Stack) && !e.Value.Unwritten {
			items = append(items, item)
		}
	}
	for _, key := range state.Keys(covered) {
		if covered[key].Part.IsShared && !v.Volumes.Has(key) {
			items = append(items, covered[key])
		}
	}
	return items
}

func uncoveredItem(c *coverage.Index, vol state.Volume, matches func(stack string) bool) DataItem {
	_, rel := coverage.Applied(c.View, vol.Stack)
	item := DataItem{Stack: vol.Stack, Volume: vol, Part: volumes.Part{Node: vol.Node}}
	item.Part.DataRoot = rel.Stack.DataRoot
	item.Part.Add(vol, coverage.HostPathOf(c.View, vol))
	item.Part.InPlace = len(item.Part.HostPaths) == 0 && !volumes.IsPortable(&rel.Stack, vol)
	for _, m := range c.WritersOf(vol) {
		if matches(m.Stack.Name) {
			item.Stack = m.Stack.Name
			item.Part.Service = m.Spec.Name
			item.Part.Source = m.Stack.Source
			break
		}
	}
	return item
}

// DataStatuses describes items. measured has their current sizes by volume key, as far as those are known.
func DataStatuses(v *state.View, now plan.Now, items []DataItem, measured map[string]volumes.Size) (all []api.DataStatus) {
	c := coverage.New(v)
	for _, item := range items {
		vol := item.Volume
		row := api.DataStatus{Key: volumes.Key(vol), Name: vol.Name, Kind: vol.Kind, Stack: item.Stack, Node: v.NodeName(vol.Node)}
		size := c.LastSize(item.Stack, item.Part, vol)
		current, isMeasured := measured[volumes.Key(vol)]
		if isMeasured && (!current.Partial || current.Bytes > size.Bytes) {
			size.Size = current
		}
		if size.NoData == "" && (isMeasured || size.Bytes > 0) {
			row.Bytes = new(size.Bytes)
			row.Partial = size.Partial
		}
		switch {
		case size.NoData != "":
			row.State, row.Detail = api.DataExcluded, size.NoData
		case item.Part.Policy.Repository == "":
			row.State, row.Detail = explainUncovered(c, item)
			earlier, _ := coverage.Sizes.Get(v, volumes.Key(vol)) // from when a policy covered it
			row.LastBackup = earlier.Value.Saved.LastGood
		default:
			row.LeftOut = slices.Concat(item.Part.LeftOut[vol.Name], size.Mounts, size.Repositories)
			describeBackup(c, &row, now, item, size)
		}
		if identity.IsMissing(v, vol) && volumes.IsUsed(v, vol) {
			row.State, row.Detail = api.DataAtRisk, "the data is missing; see `gitopsctl status`"
		}
		all = append(all, row)
	}
	return all
}

func describeBackup(c *coverage.Index, row *api.DataStatus, now plan.Now, item DataItem, size coverage.SizeRecord) {
	part := item.Part
	key := state.ServiceKey(item.Stack, part.Service)
	e, _ := volumes.BackupHistories.Get(c.View, key)
	result := e.Value.CurrentResult(part, volumes.RejectedNodes(c.View, part.Volumes))
	saved := e.Value.Saved[part.Replica]
	isSaved := len(saved) == 0 || slices.ContainsFunc(saved, func(o state.Volume) bool { return volumes.ContainsVolume(o, item.Volume) })
	isLost := workflow.IsAbsent(c.View, part.Policy.Repository, result.Snapshot)
	if isSaved && !isLost && result.Suspect == "" {
		row.LastBackup = result.LastSuccess
	} else if !isLost && result.Snapshot != "" {
		row.LastBackup = size.Saved.LastGood
	}
	if !size.Saved.LastGood.IsZero() {
		row.LeftOut = size.Saved.Gaps
	}
	doubt := doubtContent(c, item.Stack, part, item.Volume, now.Wall)
	gap, fix := c.ExplainGap(item.Stack, part, item.Volume, size)
	damage := workflow.DamageOf(c.View, item.Stack, part)
	pending := c.ExplainPending(item.Stack, part, now.Wall)
	row.State = api.DataAtRisk
	switch err := workflow.CheckRepository(c.View, part.Policy.Repository, item.Stack); {
	case c.View.IsEjected(item.Stack):
		row.State = api.DataExcluded
		row.Detail = "ejected; back up Docker's copy"
	case c.IsTooLarge(item.Stack, part, item.Volume, size):
		row.State, row.Detail = api.DataUnsaved, gap+"; "+fix
	case err != nil:
		row.Detail = err.Error()
	case damage != "":
		row.Detail = damage
	case result.Error != "":
		row.Detail = "the last backup failed: " + result.Error
	case isLost:
		row.Detail = "repository " + part.Policy.Repository + " lacks the last snapshot"
	case result.Suspect != "":
		row.Detail = "the last backup may be unusable: " + result.Suspect
	case row.LastBackup.IsZero() || !isSaved:
		row.State, row.Detail = api.DataUnsaved, cmp.Or(pending.String(), "none yet; run `gitopsctl volume backup "+item.Stack+"`")
	default:
		row.Detail = cmp.Or(pending.String(), doubt.Message, describeRisk(&e.Value, key, part, result, now, gap, fix))
		if row.Detail == "" {
			row.State = api.DataSaved
		}
	}
}

// describeRisk says why a snapshot that exists may not be enough, or returns "".
func describeRisk(
	h *volumes.BackupHistory, key string, part volumes.Part, result api.BackupResult, now plan.Now, gap, fix string,
) string {
	switch {
	case part.IsJointDump() && part.InPlace:
		return explainDumpOnly(part)
	case result.VerifyError != "":
		return "the rehearsed restore failed: " + result.VerifyError
	case backupProblem(*h, key, now).ID == catalog.BackupOverdue:
		return "the next backup is overdue"
	case gap != "":
		return gap + "; " + fix
	case part.IsJointDump():
		return explainIncomplete(*h, part, result)
	}
	return ""
}

// explainUncovered says why no policy asks for a volume.
func explainUncovered(c *coverage.Index, item DataItem) (api.DataState, string) {
	vol := item.Volume
	host := item.Part.HostPaths[vol.Name]
	writers := c.WritersOf(vol)
	switch {
	case !volumes.IsUsed(c.View, vol):
		return api.DataExcluded, "no service uses it"
	case host != "" && volumes.IsUnsavedPath(host):
		return api.DataExcluded, "system path"
	case len(writers) == 0:
		return api.DataExcluded, "read-only"
	case len(c.Claimants(item.Part.Source, vol)) > 0:
		return api.DataExcluded, "another stack backs it up"
	}
	for _, m := range writers {
		if m.Stack.Name != item.Stack {
			continue
		}
		switch {
		case m.Spec.Backup == nil && m.IsWaiting:
			return api.DataUnsaved, m.Spec.Name + " has no backup policy in the version that waits for its data to move"
		case m.Spec.Backup == nil:
			return api.DataUnsaved, m.Spec.Name + " has no backup policy"
		case !m.IsMeantFor(c.View, vol.Node):
			return api.DataUnsaved, "the backup policy of " + m.Spec.Name + " is for another node; move the data there"
		}
		isKept := func(target string) bool { return !slices.Contains(m.Spec.Backup.Exclude, target) }
		switch {
		case !slices.ContainsFunc(m.WritableTargets(vol), isKept):
		case !m.MountsUnexcluded(vol):
			return api.DataUnsaved, m.Spec.Name + " writes it through a parent directory; mount it there itself"
		case m.Spec.Backup.Consistency == manifest.ConsistencyDump:
			return api.DataUnsaved, "the dump of " + m.Spec.Name + " stands for other data"
		case item.Part.InPlace:
			return api.DataUnsaved, "a device or plugin volume needs a dump command"
		case vol.Kind != manifest.MountBind && vol.Stack != item.Stack:
			return api.DataUnsaved, "the stack that owns it does not back it up"
		default:
			return api.DataUnsaved, "add `hostPaths: true` to the backup policy of " + m.Spec.Name
		}
	}
	return api.DataExcluded, "listed under exclude"
}

// UntrackedData describes the shared storage and the read-only host paths of a stack, which have no volume records.
func UntrackedData(v *state.View, stack string) (all []api.DataStatus) {
	for _, m := range coverage.MembersOf(v, stack) {
		for container, mount := range coverage.MountsOf(m.Spec) {
			row := api.DataStatus{Name: data.VolumeName(stack, container, 1, mount), Kind: mount.Kind, Stack: stack}
			isShared := m.Release.Stack.KindOfMount(mount) == manifest.DataShared
			writable := manifest.Mount{Kind: mount.Kind, Source: mount.Source}
			isHostData := mount.Kind == manifest.MountBind && writable.Local() && !volumes.IsUnsavedPath(mount.Source)
			switch {
			case mount.ReadOnly && (isShared || isHostData):
				row.State, row.Detail = api.DataExcluded, "read-only"
			case !isShared:
				continue
			case m.Spec.Backup != nil && slices.Contains(m.Spec.Backup.Exclude, mount.Target):
				row.State, row.Detail = api.DataExcluded, "listed under exclude"
			case isSavedElsewhere(v, mount):
				row.State, row.Detail = api.DataExcluded, "another stack backs it up"
			default:
				row.State, row.Detail = api.DataUnsaved, "shared storage; give it a backup policy without a dump, or back it up on its server"
			}
			all = append(all, row)
		}
	}
	return all
}

// isSavedElsewhere reports whether some service backs up the shared storage of a mount.
func isSavedElsewhere(v *state.View, mount manifest.Mount) bool {
	c := coverage.New(v)
	isOfMount := func(p volumes.Part) bool { return p.IsShared && p.Volumes[0].Name == mount.Source }
	return slices.ContainsFunc(c.SharedWriters(state.Volume{Kind: mount.Kind, Name: mount.Source}), func(m coverage.Member) bool {
		return m.Spec.Backup != nil && slices.ContainsFunc(c.Candidates(m), isOfMount)
	})
}

package workflow

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says for each piece of data whether it could be restored.

// DataItem is a volume with the part that backs it up. Without a policy, the part only locates the volume.
type DataItem struct {
	Stack  string
	Part   Part
	Volume state.Volume
}

// DataItems returns an item for each volume of the stacks that match.
func DataItems(v *state.View, matches func(stack string) bool) (items []DataItem) {
	c := &coverage{v: v}
	covered := map[string]DataItem{}
	for stack := range v.Stacks.All() {
		if !matches(stack) {
			continue
		}
		for _, part := range c.stackCandidates(stack) {
			for _, vol := range part.Volumes {
				part.leaveOut(vol, c.declaredGaps(stack, part, vol))
				covered[Key(vol)] = DataItem{stack, part, vol}
			}
		}
	}
	for key, e := range v.Volumes.All() {
		item, isCovered := covered[key]
		if !isCovered {
			item = c.uncoveredItem(e.Value, matches)
		}
		isGone := e.Value.Kind == manifest.MountBind && (volumeid.IsMissing(v, e.Value) || !v.Nodes.Has(e.Value.Node))
		if e.Value.Kind == manifest.VolumeSuperseded || isGone && !volumes.IsUsed(v, e.Value) { // as after a move
			continue
		}
		if matches(item.Stack) && !e.Value.Unwritten {
			items = append(items, item)
		}
	}
	return items
}

func (c *coverage) uncoveredItem(vol state.Volume, matches func(stack string) bool) DataItem {
	_, rel := applied(c.v, vol.Stack)
	item := DataItem{Stack: vol.Stack, Volume: vol, Part: Part{Node: vol.Node}}
	item.Part.DataRoot = rel.Stack.DataRoot
	item.Part.add(vol, HostPathOf(c.v, vol))
	item.Part.InPlace = len(item.Part.HostPaths) == 0 && !volumes.IsPortable(&rel.Stack, vol)
	for _, m := range c.writersOf(vol) {
		if matches(m.stack.Name) {
			item.Stack = m.stack.Name
			item.Part.Service = m.spec.Name
			item.Part.Source = m.stack.Source
			break
		}
	}
	return item
}

// DataStatuses describes items. measured has their current sizes by volume key, as far as those are known.
func DataStatuses(v *state.View, now plan.Now, items []DataItem, measured map[string]Size) (all []api.DataStatus) {
	c := &coverage{v: v}
	for _, item := range items {
		vol := item.Volume
		row := api.DataStatus{Key: Key(vol), Name: vol.Name, Kind: vol.Kind, Stack: item.Stack, Node: v.NodeName(vol.Node)}
		size := c.lastSize(item.Stack, item.Part, vol)
		current, isMeasured := measured[Key(vol)]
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
			row.State, row.Detail = c.explainUncovered(item)
			earlier, _ := sizes.Get(v, Key(vol)) // from when a policy covered it
			row.LastBackup = earlier.Value.Saved.LastGood
		default:
			row.LeftOut = slices.Concat(item.Part.LeftOut[vol.Name], size.Mounts, size.Repositories)
			c.describeBackup(&row, now, item, size)
		}
		if volumeid.IsMissing(v, vol) && volumes.IsUsed(v, vol) {
			row.State, row.Detail = api.DataAtRisk, "the data is missing; see `gitopsctl status`"
		}
		all = append(all, row)
	}
	return all
}

func (c *coverage) describeBackup(row *api.DataStatus, now plan.Now, item DataItem, size sizeRecord) {
	part := item.Part
	key := state.ServiceKey(item.Stack, part.Service)
	e, _ := histories.Get(c.v, key)
	result := e.Value.currentResult(part, volumes.RejectedNodes(c.v, part.Volumes))
	saved := e.Value.Saved[part.Replica]
	isSaved := len(saved) == 0 || slices.ContainsFunc(saved, func(o state.Volume) bool { return volumes.ContainsVolume(o, item.Volume) })
	isLost := isAbsent(c.v, part.Policy.Repository, result.Snapshot)
	if isSaved && !isLost && result.Suspect == "" {
		row.LastBackup = result.LastSuccess
	} else if !isLost && result.Snapshot != "" {
		row.LastBackup = size.Saved.LastGood
	}
	if !size.Saved.LastGood.IsZero() {
		row.LeftOut = size.Saved.Gaps
	}
	doubt := c.doubtContent(item.Stack, part, item.Volume, now.Wall)
	gap, fix := c.explainGap(item.Stack, part, item.Volume, size)
	damage := DamageOf(c.v, item.Stack, part)
	row.State = api.DataAtRisk
	switch err := CheckRepository(c.v, part.Policy.Repository, item.Stack); {
	case c.v.IsEjected(item.Stack):
		row.State = api.DataExcluded
		row.Detail = "ejected; back up Docker's copy"
	case c.isTooLarge(item.Stack, part, item.Volume, size):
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
		row.State, row.Detail = api.DataUnsaved, "none yet; run `gitopsctl volume backup "+item.Stack+"`"
	default:
		row.Detail = cmp.Or(doubt.Message, e.Value.describeRisk(key, part, result, now, gap, fix))
		if row.Detail == "" {
			row.State = api.DataSaved
		}
	}
}

// describeRisk says why a snapshot that exists may not be enough, or returns "".
func (h *history) describeRisk(key string, part Part, result api.BackupResult, now plan.Now, gap, fix string) string {
	switch {
	case part.isJointDump() && part.InPlace:
		return part.explainDumpOnly()
	case result.VerifyError != "":
		return "the rehearsed restore failed: " + result.VerifyError
	case h.problem(key, now).ID == catalog.BackupOverdue:
		return "the next backup is overdue"
	case gap != "":
		return gap + "; " + fix
	case part.isJointDump():
		return h.incompleteness(part, result)
	}
	return ""
}

// explainUncovered says why no policy asks for a volume.
func (c *coverage) explainUncovered(item DataItem) (api.DataState, string) {
	vol := item.Volume
	host := item.Part.HostPaths[vol.Name]
	writers := c.writersOf(vol)
	switch {
	case !volumes.IsUsed(c.v, vol):
		return api.DataExcluded, "no service uses it"
	case host != "" && hostpath.IsUnsaved(host):
		return api.DataExcluded, "system path"
	case len(writers) == 0:
		return api.DataExcluded, "read-only"
	case len(c.claimants(item.Part.Source, vol)) > 0:
		return api.DataExcluded, "another stack backs it up"
	}
	for _, m := range writers {
		if m.stack.Name != item.Stack {
			continue
		}
		switch {
		case m.spec.Backup == nil && m.isWaiting:
			return api.DataUnsaved, m.spec.Name + " has no backup policy in the version that waits for its data to move"
		case m.spec.Backup == nil:
			return api.DataUnsaved, m.spec.Name + " has no backup policy"
		case !m.isMeantFor(c.v, vol.Node):
			return api.DataUnsaved, "the backup policy of " + m.spec.Name + " is for another node; move the data there"
		}
		isKept := func(target string) bool { return !slices.Contains(m.spec.Backup.Exclude, target) }
		switch {
		case !slices.ContainsFunc(m.writableTargets(vol), isKept):
		case !m.mountsUnexcluded(vol):
			return api.DataUnsaved, m.spec.Name + " writes it through a parent directory; mount it there itself"
		case m.spec.Backup.Consistency == manifest.ConsistencyDump:
			return api.DataUnsaved, "the dump of " + m.spec.Name + " stands for other data"
		case item.Part.InPlace:
			return api.DataUnsaved, "a device or plugin volume needs a dump command"
		case vol.Kind != manifest.MountBind && vol.Stack != item.Stack:
			return api.DataUnsaved, "the stack that owns it does not back it up"
		default:
			return api.DataUnsaved, "add `hostPaths: true` to the backup policy of " + m.spec.Name
		}
	}
	return api.DataExcluded, "listed under exclude"
}

// UntrackedData describes the shared storage and the read-only host paths of a stack, which have no volume records.
func UntrackedData(v *state.View, stack string) (all []api.DataStatus) {
	for _, m := range membersOf(v, stack) {
		for container, mount := range mountsOf(m.spec) {
			row := api.DataStatus{Name: data.VolumeName(stack, container, 1, mount), Kind: mount.Kind, Stack: stack}
			isShared := m.rel.Stack.KindOfMount(mount) == manifest.DataShared
			writable := manifest.Mount{Kind: mount.Kind, Source: mount.Source}
			isHostData := mount.Kind == manifest.MountBind && writable.Local() && !hostpath.IsUnsaved(mount.Source)
			switch {
			case mount.ReadOnly && (isShared || isHostData):
				row.State, row.Detail = api.DataExcluded, "read-only"
			case !isShared:
				continue
			case m.spec.Backup != nil && slices.Contains(m.spec.Backup.Exclude, mount.Target):
				row.State, row.Detail = api.DataExcluded, "listed under exclude"
			default:
				row.State, row.Detail = api.DataUnsaved, "shared storage; back it up on its server"
			}
			all = append(all, row)
		}
	}
	return all
}

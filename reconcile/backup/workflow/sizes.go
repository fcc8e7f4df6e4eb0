package workflow

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file keeps what the nodes have measured before backups, and leaves out what is too large.

// sizes are named by volume key.
const sizes state.Records[sizeRecord] = "data-size"

func init() { state.Declare(sizes) }

// Size is what a node has found at a volume's path.
type Size struct {
	Bytes   int64 `json:"bytes"`             // the sum of the files' lengths
	Partial bool  `json:"partial,omitempty"` // the node stopped counting
	// NoData says why the path cannot hold a program's data, as for a socket.
	NoData string `json:"noData,omitempty"`
	// LacksLog is set for a single file that is a SQLite database with a write-ahead log.
	LacksLog bool `json:"lacksLog,omitempty" since:"11"`
	// The relative paths of other file systems and of backup repositories. They are neither counted nor saved.
	Mounts       []string `json:"mounts,omitempty"`
	Repositories []string `json:"repositories,omitempty"`
}

type sizeRecord struct {
	Size
	Gaps []string `json:"gaps,omitempty"` // the declared ones at the time
	// Accepted is the last size that was not too large for Limit.
	Accepted int64          `json:"accepted,omitempty"`
	Limit    manifest.Bytes `json:"limit,omitzero"`
	Saved    savedContent   `json:"saved,omitzero"`
}

// allowance returns the largest size that is backed up unasked. A directory that grows past the limit keeps its
// backups, unless it doubles from one to the next, as a new media library does.
func (r sizeRecord) allowance(limit manifest.Bytes) int64 {
	if limit < r.Limit {
		return int64(limit)
	}
	return max(int64(limit), 2*r.Accepted)
}

// SizeOf returns the size of a volume before its last backup, and the size up to which the next one must count.
func SizeOf(v *state.View, part Part, vol state.Volume) (last Size, allowance int64) {
	e, _ := sizes.Get(v, Key(vol))
	return e.Value.Size, e.Value.allowance(part.Policy.MaxSize)
}

// needsSizes reports whether the part's backup depends on what is on the disk.
func (p Part) needsSizes() bool {
	savesFiles := len(p.Volumes) > 0 && p.Policy.Consistency != manifest.ConsistencyDump
	return savesFiles && (p.Policy.MaxSize > 0 || len(p.HostPaths) > 0)
}

// isTooLarge reports whether a volume is left out for its size. A volume without a path in the Compose file never is.
func (c *coverage) isTooLarge(stack string, part Part, vol state.Volume, size sizeRecord) bool {
	isLimited := part.HostPaths[vol.Name] != "" || vol.Kind == manifest.MountData && part.Policy.Default
	if !isLimited || part.Policy.MaxSize == 0 || size.Bytes <= size.allowance(part.Policy.MaxSize) {
		return false
	}
	return !slices.ContainsFunc(c.sharers(stack, part, vol), func(m member) bool { return m.includes(vol) })
}

// lastSize returns the record of a volume, without a size that other exclusions have made obsolete.
func (c *coverage) lastSize(stack string, part Part, vol state.Volume) sizeRecord {
	if !part.needsSizes() {
		return sizeRecord{}
	}
	e, _ := sizes.Get(c.v, Key(vol))
	size := e.Value
	hasFindings := size.Bytes > int64(part.Policy.MaxSize) || len(size.Mounts) > 0
	if hasFindings && !slices.Equal(size.Gaps, c.declaredGaps(stack, part, vol)) {
		size.Size = Size{}
	}
	return size
}

// withoutLeftOut removes the volumes that the last backup has left out, and the parts that have no others. One
// that has become too large stays if an earlier snapshot has its data, so that it can be restored.
func (c *coverage) withoutLeftOut(stack string, candidates []Part) (parts []Part) {
	for _, part := range candidates {
		part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
			size := c.lastSize(stack, part, vol)
			if !c.isTooLarge(stack, part, vol, size) {
				return size.NoData != ""
			}
			if size.Saved.Filled.ID == "" {
				return true
			}
			part.tooLarge = append(part.tooLarge, vol.Name)
			return false
		})
		if len(part.Volumes) > 0 {
			parts = append(parts, part)
		}
	}
	return parts
}

// withoutTooLarge removes those too.
func withoutTooLarge(all []Part) (parts []Part) {
	for _, part := range all {
		part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
			return slices.Contains(part.tooLarge, vol.Name)
		})
		if len(part.Volumes) > 0 {
			parts = append(parts, part)
		}
	}
	return parts
}

// applySizes records what the nodes have measured, and removes from a backup what it leaves out.
func applySizes(v *state.View, op *Operation) (item state.Item) {
	c := &coverage{v: v}
	records := map[string]sizeRecord{}
	for i := range op.Parts {
		part := &op.Parts[i]
		if !part.needsSizes() {
			continue
		}
		report, _ := op.ReportOf(v, part.Node)
		var kept []state.Volume
		for _, vol := range part.Volumes {
			e, _ := sizes.Get(v, Key(vol))
			size := e.Value
			size.Size = report.Sizes[Key(vol)]
			size.Gaps = part.LeftOut[vol.Name]
			if size.Bytes <= size.allowance(part.Policy.MaxSize) {
				size.Accepted = size.Bytes
				size.Limit = part.Policy.MaxSize
			}
			records[Key(vol)] = size
			if size.NoData == "" && !c.isTooLarge(op.Stack, *part, vol, size) {
				kept = append(kept, vol)
				part.leaveOut(vol, slices.Concat(size.Mounts, size.Repositories))
			}
		}
		part.Volumes = kept
		mayHaveFiles := func(vol state.Volume) bool {
			size, isMeasured := report.Sizes[Key(vol)]
			return !isMeasured || size.Bytes > 0 || size.Partial
		}
		if isPlainDefault(&part.Policy) && len(kept) > 0 && !slices.ContainsFunc(kept, mayHaveFiles) {
			part.Policy.Consistency = manifest.ConsistencyLive // a stop would only empty a cache
		}
	}
	for _, key := range state.Keys(records) {
		item = append(item, sizes.Set(key, records[key]))
	}
	return item
}

// explainGap says what a backup skips of a volume although nothing excludes it, and how to decide that. It returns an
// empty reason if there is nothing.
func (c *coverage) explainGap(stack string, part Part, vol state.Volume, size sizeRecord) (problem, fix string) {
	if c.isTooLarge(stack, part, vol, size) {
		problem = fmt.Sprintf("it has %s, more than %s", plain.Size(size.Bytes), plain.Size(int64(part.Policy.MaxSize)))
		if size.Partial {
			problem = strings.Replace(problem, "has", "has at least", 1)
		}
		host := part.HostPaths[vol.Name]
		if host != "" && part.Policy.Default && len(c.innerData(vol.Node, host)) == 0 { // which would be excluded too
			return problem, fmt.Sprintf("add `include: [%s]` or `exclude: [%[1]s]` to defaults.backup in gitops.yaml", host)
		}
		targets := memberOf(c.v, stack, part.Service).writableTargets(vol)
		return problem, fmt.Sprintf("list its container path %s under include or exclude in x-gitops: backup of %s",
			strings.Join(targets, " and "), part.Service)
	}
	if size.LacksLog && !slices.ContainsFunc(part.Volumes, func(o state.Volume) bool { return o.Name == vol.Name+"-wal" }) {
		return "it is a SQLite database whose write-ahead log, with its last commits, is not mounted",
			"mount its directory instead of the file in " + part.Service
	}
	if len(size.Mounts) > 0 {
		return "another file system is mounted in it at " + state.ListSome(size.Mounts),
			"give that a mount of its own in " + part.Service + ", or exclude it"
	}
	return "", ""
}

// leftOutNotices reports each such gap of a service.
func (c *coverage) leftOutNotices(m member) (notices []api.Notice) {
	stack := m.stack.Name
	for _, part := range c.candidates(m) {
		for _, vol := range part.Volumes {
			size := c.lastSize(stack, part, vol)
			problem, fix := c.explainGap(stack, part, vol, size)
			if problem == "" {
				continue
			}
			verdict := " is not backed up completely: "
			if c.isTooLarge(stack, part, vol, size) {
				verdict = " is not backed up: "
			}
			why := state.Reason{ID: catalog.BackupLeftOut, Message: vol.Name + verdict + problem}
			notices = append(notices, api.Notice{Stack: stack, Service: part.Service, Reason: why, Action: fix})
		}
	}
	return notices
}

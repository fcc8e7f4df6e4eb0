package coverage

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file keeps what the nodes have measured before backups, and leaves out what exceeds a declared limit.

// Sizes are named by volume key.
const Sizes state.Records[SizeRecord] = "data-size"

func init() { state.Declare(Sizes) }

// SizeRecord is the last measurement of a volume, and what its snapshots contain.
type SizeRecord struct {
	volumes.Size
	Gaps []string `json:"gaps,omitempty"` // the declared ones at the time
	// Accepted is the last size that was not too large for Limit.
	Accepted int64          `json:"accepted,omitempty"`
	Limit    manifest.Bytes `json:"limit,omitzero"`
	Saved    savedContent   `json:"saved,omitzero"`
	// Upload is set once the volume is a separate part.
	Upload *Upload `json:"upload,omitempty" since:"16"`
}

// SizeKey returns the name of the record of a part's volume. Shared storage has one for all nodes.
func SizeKey(part volumes.Part, vol state.Volume) string {
	if part.IsShared {
		vol.Node = sharedNode
	}
	return volumes.Key(vol)
}

// Allowance returns the largest size that is saved with the rest of its service. A directory that grows past the limit
// stays there, unless it doubles from one backup to the next, as a new media library does.
func (r SizeRecord) Allowance(limit manifest.Bytes) int64 {
	if limit < r.Limit {
		return int64(limit)
	}
	return max(int64(limit), 2*r.Accepted)
}

// IsTooLarge reports whether a volume is left out for its size. Without a declared limit, it is only until a backup
// makes it a separate part.
func (c *Index) IsTooLarge(stack string, part volumes.Part, vol state.Volume, size SizeRecord) bool {
	return c.IsLarge(stack, part, vol, size) && (part.Policy.HasSizeLimit() || size.Upload == nil)
}

// IsLarge reports whether a volume exceeds its allowance. One without a path in the Compose file never does, and
// neither does an included one.
func (c *Index) IsLarge(stack string, part volumes.Part, vol state.Volume, size SizeRecord) bool {
	isLimited := part.HostPaths[vol.Name] != "" || part.IsShared || vol.Kind == manifest.MountData && part.Policy.Default
	if !isLimited || part.Policy.MaxSize == 0 || size.Bytes <= size.Allowance(part.Policy.MaxSize) {
		return false
	}
	return !c.IsIncluded(stack, part, vol)
}

// IsIncluded reports whether an include list names a volume of a part.
func (c *Index) IsIncluded(stack string, part volumes.Part, vol state.Volume) bool {
	return slices.ContainsFunc(c.sharers(stack, part, vol), func(m Member) bool { return m.includes(vol) })
}

// LastSize returns the record of a volume, without a size that other exclusions have made obsolete.
func (c *Index) LastSize(stack string, part volumes.Part, vol state.Volume) SizeRecord {
	if !part.NeedsSizes() {
		return SizeRecord{}
	}
	e, _ := Sizes.Get(c.View, SizeKey(part, vol))
	size := e.Value
	hasFindings := size.Bytes > int64(part.Policy.MaxSize) || len(size.Mounts) > 0
	if hasFindings && !slices.Equal(size.Gaps, c.DeclaredGaps(stack, part, vol)) {
		size.Size = volumes.Size{}
	}
	return size
}

// WithoutLeftOut removes the volumes that the last backup has left out, and the parts that have no others. One
// that has become too large stays if an earlier snapshot has its data, so that it can be restored.
func (c *Index) WithoutLeftOut(stack string, candidates []volumes.Part) (parts []volumes.Part) {
	for _, part := range candidates {
		part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
			size := c.LastSize(stack, part, vol)
			if !c.IsTooLarge(stack, part, vol, size) {
				return size.NoData != ""
			}
			if size.Saved.Filled.ID == "" {
				return true
			}
			part.TooLarge = append(part.TooLarge, vol.Name)
			return false
		})
		if len(part.Volumes) > 0 {
			parts = append(parts, part)
		}
	}
	return parts
}

// WithoutTooLarge removes those too.
func WithoutTooLarge(all []volumes.Part) (parts []volumes.Part) {
	for _, part := range all {
		part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
			return slices.Contains(part.TooLarge, vol.Name)
		})
		if len(part.Volumes) > 0 {
			parts = append(parts, part)
		}
	}
	return parts
}

// ExplainGap says what a backup skips of a volume although nothing excludes it, and how to decide that. It returns an
// empty reason if there is nothing.
func (c *Index) ExplainGap(stack string, part volumes.Part, vol state.Volume, size SizeRecord) (problem, fix string) {
	if c.IsTooLarge(stack, part, vol, size) {
		problem = fmt.Sprintf("it has %s, more than %s", plain.Size(size.Bytes), plain.Size(int64(part.Policy.MaxSize)))
		if size.Partial {
			problem = strings.Replace(problem, "has", "has at least", 1)
		}
		if !part.Policy.HasSizeLimit() {
			return problem, "the next backup announces its first upload, unless you " + c.adviseList(stack, part, vol, "exclude")
		}
		return problem, c.adviseList(stack, part, vol, "include", "exclude")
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

// adviseList says how to put a volume under one of some keys of its policy.
func (c *Index) adviseList(stack string, part volumes.Part, vol state.Volume, keys ...string) string {
	host := part.HostPaths[vol.Name]
	if host != "" && part.Policy.Default && len(c.InnerData(vol.Node, host)) == 0 { // which would be excluded too
		var lines []string
		for _, key := range keys {
			lines = append(lines, "`"+key+": ["+host+"]`")
		}
		return "add " + strings.Join(lines, " or ") + " to defaults.backup in gitops.yaml"
	}
	targets := MemberOf(c.View, stack, part.Service).WritableTargets(vol)
	return fmt.Sprintf("list its container path %s under %s in x-gitops: backup of %s",
		strings.Join(targets, " and "), strings.Join(keys, " or "), part.Service)
}

// Gap is data that a backup skips although nothing excludes it.
type Gap struct {
	Problem string
	Fix     string
}

// String returns the problem with its fix, or "" for the zero value.
func (g Gap) String() string { return strings.TrimSuffix(g.Problem+"; "+g.Fix, "; ") }

// GapsOf returns the gaps in the backups of a service.
func (c *Index) GapsOf(m Member) (gaps []Gap) {
	stack := m.Stack.Name
	for _, part := range c.Candidates(m) {
		for _, vol := range part.Volumes {
			size := c.LastSize(stack, part, vol)
			problem, fix := c.ExplainGap(stack, part, vol, size)
			if problem == "" {
				continue
			}
			verdict := " is not backed up completely: "
			if c.IsTooLarge(stack, part, vol, size) {
				verdict = " is not backed up: "
			}
			gaps = append(gaps, Gap{Problem: vol.Name + verdict + problem, Fix: fix})
		}
	}
	return gaps
}

// savedContent describes the snapshots of one volume.
type savedContent struct {
	Gaps     []string             `json:"gaps,omitempty"`    // what the last one has left out
	LastGood time.Time            `json:"lastGood,omitzero"` // of the last one that was not suspect
	Filled   volumes.PartSnapshot `json:"filled,omitzero"`   // the last one in which the volume had data
	Emptied  time.Time            `json:"emptied,omitzero"`  // of the first one after that
}

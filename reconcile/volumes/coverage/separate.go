package coverage

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file gives each large directory a part of its own, and says when its upload waits or pauses.

// maxGrowth is how many times its size the snapshots of a separate part may take.
const maxGrowth = 3

// Upload is the state of a separate part's backups.
type Upload struct {
	// From is the wall time before which the first upload needs a confirmation. It is zero if none is needed.
	From time.Time `json:"from,omitzero"`
	// Begun is the wall time of the last attempt at a first upload that is unfinished.
	Begun time.Time `json:"begun,omitzero"`
	// IsResumed is set if the repository may have blocks of an attempt before that.
	IsResumed bool `json:"resumed,omitempty"`
	// Paused says why the last attempt has ended for lack of space.
	Paused string `json:"paused,omitempty"`
	Stored int64  `json:"stored,omitempty"` // see [volumes.PartSnapshot.Stored]
}

// IsMostlyDatabase reports whether databases make up most of a volume.
func (r SizeRecord) IsMostlyDatabase() bool { return 2*r.DatabaseBytes > r.Bytes }

// splitLarge moves each volume that has an [Upload] into a part of its own, with the volumes inside it.
func (c *Index) splitLarge(parts []volumes.Part) (split []volumes.Part) {
	for _, part := range parts {
		var large []volumes.Part
		for _, vol := range part.Outermost() {
			if e, _ := Sizes.Get(c.View, volumes.Key(vol)); e.Value.Upload != nil && part.NeedsSizes() {
				large = append(large, TakeOut(&part, vol))
			}
		}
		if len(part.Volumes) > 0 {
			split = append(split, part)
		}
		split = append(split, large...)
	}
	return split
}

// TakeOut removes a volume from a part, and returns its separate part.
func TakeOut(part *volumes.Part, vol state.Volume) volumes.Part {
	own, rest := *part, *part
	own.Replica = volumes.SeparateReplica(part.Replica, vol)
	own.Volumes, rest.Volumes = []state.Volume{vol}, nil
	own.HostPaths, rest.HostPaths = nil, maps.Clone(part.HostPaths)
	if host := part.HostPaths[vol.Name]; host != "" {
		own.HostPaths = map[string]string{vol.Name: host}
		delete(rest.HostPaths, vol.Name)
	}
	for _, other := range part.Volumes {
		switch {
		case other == vol:
		case part.HostPaths[other.Name] == "" && volumes.ContainsVolume(vol, other): // a host path is a gap instead
			own.Volumes = append(own.Volumes, other)
		default:
			rest.Volumes = append(rest.Volumes, other)
		}
	}
	*part = rest
	return own
}

// UploadOf returns the record of a separate part. Its Upload is never nil.
func (c *Index) UploadOf(stack string, part volumes.Part) SizeRecord {
	size := c.LastSize(stack, part, part.Volumes[0])
	if size.Upload == nil {
		size.Upload = &Upload{}
	}
	return size
}

// HasSnapshot reports whether the volume of a separate part has one, which may be older than the part.
func (c *Index) HasSnapshot(stack string, part volumes.Part) bool {
	history, _ := volumes.BackupHistories.Get(c.View, state.ServiceKey(stack, part.Service))
	return history.Value.Results[part.Replica].Snapshot != "" || c.UploadOf(stack, part).Saved.Filled.ID != ""
}

// AwaitsAnnouncement reports whether the first upload of a separate part needs a confirmation at a wall time.
func (c *Index) AwaitsAnnouncement(stack string, part volumes.Part, now time.Time) bool {
	return now.Before(c.UploadOf(stack, part).Upload.From) && !c.IsIncluded(stack, part, part.Volumes[0])
}

// MayPause reports whether a separate part gives way to other backups, as recordings and downloads must.
func (c *Index) MayPause(stack string, part volumes.Part) bool {
	return !c.UploadOf(stack, part).IsMostlyDatabase() && !c.IsIncluded(stack, part, part.Volumes[0])
}

// HasOutgrown reports whether a separate part is paused for the space that its snapshots take. That of a small one is
// negligible.
func (c *Index) HasOutgrown(stack string, part volumes.Part) bool {
	size := c.UploadOf(stack, part)
	return size.Upload.Stored > max(maxGrowth*size.Bytes, int64(part.Policy.MaxSize)) && c.MayPause(stack, part)
}

// ExplainPending returns why a separate part is not saved although nothing has failed, or the zero value.
func (c *Index) ExplainPending(stack string, part volumes.Part, now time.Time) Gap {
	if !part.IsSeparate() {
		return Gap{}
	}
	vol, size := part.Volumes[0], c.UploadOf(stack, part)
	subject := fmt.Sprintf("%s (%s)", vol.Name, plain.Size(size.Bytes))
	if size.Partial {
		subject = fmt.Sprintf("%s (over %s)", vol.Name, plain.Size(size.Bytes))
	}
	decide := c.adviseList(stack, part, vol, "include", "exclude")
	switch {
	case c.HasOutgrown(stack, part):
		return Gap{"the backup of " + subject + " is paused, because its snapshots take " + plain.Size(size.Upload.Stored), decide}
	case size.Upload.Paused != "" && c.MayPause(stack, part):
		return Gap{"the backup of " + subject + " is paused, because " + size.Upload.Paused, "make room there, or " + decide}
	case c.HasSnapshot(stack, part) || size.Bytes == 0:
		return Gap{}
	case !c.AwaitsAnnouncement(stack, part, now):
		return Gap{subject + " has no snapshot yet", "see `gitopsctl volume operations " + stack + "`"}
	}
	problem := subject + " is not saved yet"
	if part.Policy.Cron != "" {
		problem += "; its first upload begins at " + size.Upload.From.UTC().Format(time.RFC3339)
	}
	return Gap{problem, "to upload it now, run `gitopsctl volume backup " + stack + " --yes`; to leave it out, " +
		c.adviseList(stack, part, vol, "exclude")}
}

// WithoutSeparate removes the separate parts.
func WithoutSeparate(parts []volumes.Part) []volumes.Part {
	return slices.DeleteFunc(slices.Clone(parts), volumes.Part.IsSeparate)
}

// resumeTime is how long the blocks of an interrupted first upload stay in their repository.
const resumeTime = 14 * 24 * time.Hour

// HasUnfinishedUpload reports whether a repository may have blocks that no snapshot uses yet. Pruning would make the
// upload start again.
func HasUnfinishedUpload(v *state.View, now time.Time) bool {
	for _, e := range Sizes.All(v) {
		if upload := e.Value.Upload; upload != nil && now.Sub(upload.Begun) < resumeTime {
			return true
		}
	}
	return false
}

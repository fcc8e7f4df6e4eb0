package volumes

import (
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Size is what a node has found at a volume's path.
type Size struct {
	Bytes   int64 `json:"bytes"`             // the sum of the files' lengths
	Partial bool  `json:"partial,omitempty"` // the node stopped counting
	// DiskBytes is the space that they take, and DatabaseBytes the sum of the lengths of those that belong to databases.
	DiskBytes     int64 `json:"diskBytes,omitempty" since:"16"`
	DatabaseBytes int64 `json:"databaseBytes,omitempty" since:"16"`
	// NoData says why the path cannot hold a program's data, as for a socket.
	NoData string `json:"noData,omitempty"`
	// LacksLog is set for a single file that is a SQLite database with a write-ahead log.
	LacksLog bool `json:"lacksLog,omitempty" since:"11"`
	// The relative paths of other file systems and of backup repositories. They are neither counted nor saved.
	Mounts       []string `json:"mounts,omitempty"`
	Repositories []string `json:"repositories,omitempty"`
}

// Part is a set of volumes on one node. In a backup it becomes one snapshot.
type Part struct {
	state.BackupOrigin
	Node     string         `json:"node"`
	Slot     int            `json:"slot,omitempty"`
	Replica  string         `json:"replica,omitempty"`
	Volumes  []state.Volume `json:"volumes,omitempty"`
	Snapshot PartSnapshot   `json:"snapshot,omitzero"`
	// Copy is the ID of the [state.Copy] that is restored instead of a snapshot.
	Copy string `json:"copy,omitempty"`
	// InPlace marks the dump of host paths and devices, which are never swapped or emptied. Its restore first copies
	// those that are among HostPaths.
	InPlace bool `json:"inPlace,omitempty"`
	// FormerPath is where the service wrote its data instead of the volumes when the backup began.
	FormerPath string `json:"formerPath,omitempty"`
	// HostPaths has the location of each volume that is a host path, by its name.
	HostPaths map[string]string `json:"hostPaths,omitempty"`
	// Destinations has the location of each host path on the new node of a move, by the name of its volume.
	Destinations map[string]string `json:"destinations,omitempty"`
	// LeftOut has the relative paths that are neither saved nor restored, by the name of their volume.
	LeftOut map[string][]string `json:"leftOut,omitempty"`

	// Unstopped has the keys of the services that can write to the host paths through a parent, and keep running.
	Unstopped []string `json:"unstopped,omitempty" since:"11"`
	// IsShared marks shared storage. Its volume has no record, and its node is any that can reach it.
	IsShared bool `json:"shared,omitempty" since:"16"`

	TooLarge      []string `json:"-"` // the names of the volumes that new backups leave out
	IsUnreachable bool     `json:"-"` // its node was, when the part was planned; its failure must not be that of others
}

// PartSnapshot is the snapshot that a part produced or uses.
type PartSnapshot struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time,omitzero"`
	Bytes int64     `json:"bytes,omitempty"`
	Dump  bool      `json:"dump,omitempty"`
	// Suspect says why the snapshot may not restore the data.
	Suspect string `json:"suspect,omitempty"`
	// ReplacesNothing is set if a restore leaves no old data to discard.
	ReplacesNothing bool `json:"replacesNothing,omitempty"`
	// IsPending is set while the data is in a copy on the node, and not yet in the repository.
	IsPending bool `json:"pending,omitempty"`
	// OldPaths says where a restore keeps the replaced files of host paths.
	OldPaths string `json:"oldPaths,omitempty"`
	// Kept names the volumes whose files a recovery has found on the new node, and does not restore.
	Kept string `json:"kept,omitempty" since:"11"`
	// Extracted is where [Operation.Extract] was written.
	Extracted string `json:"extracted,omitempty" since:"11"`
	// HostFiles counts the new and changed files of host paths that a restore has set aside.
	HostFiles int `json:"hostFiles,omitempty" since:"12"`
	// NeedsStop is set if the live upload of a separate part has to be finished while its writers are stopped.
	NeedsStop bool `json:"needsStop,omitempty" since:"16"`
	// Paused says why such an upload has ended without a snapshot.
	Paused string `json:"paused,omitempty" since:"16"`
	// Stored estimates the space that the part's snapshots take in their repository.
	Stored int64 `json:"stored,omitempty" since:"16"`
}

// IsPlainDefault reports whether a policy is the default, and stops its service together with the rest of the stack.
func IsPlainDefault(policy *manifest.Backup) bool {
	return policy.Default && policy.Consistency == manifest.ConsistencyStopped
}

// LeaveOut adds to the relative paths in a volume that are neither saved nor restored.
func (p *Part) LeaveOut(vol state.Volume, paths []string) {
	if len(paths) == 0 {
		return
	}
	all := map[string][]string{}
	maps.Copy(all, p.LeftOut)
	all[vol.Name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(all[vol.Name], paths))))
	p.LeftOut = all
}

// Has reports whether the part contains the data of a volume, on the same node.
func (p Part) Has(vol state.Volume) bool {
	return p.Node == vol.Node && slices.ContainsFunc(p.Volumes, func(o state.Volume) bool { return ContainsVolume(o, vol) })
}

// Add appends a volume. host is its host path, or "".
func (p *Part) Add(vol state.Volume, host string) {
	p.Volumes = append(p.Volumes, vol)
	if host == "" {
		return
	}
	if p.HostPaths == nil {
		p.HostPaths = map[string]string{}
	}
	p.HostPaths[vol.Name] = host
}

// Separate gives one of several conflicting copies its own series of snapshots, so that it neither displaces
// nor stands in for another. A copy on which the service does not run cannot be dumped, so its files are saved.
func (p *Part) Separate(v *state.View, stack string) {
	p.Replica = p.Node
	if p.Policy.Consistency == manifest.ConsistencyDump && p.ReadyTask(v, stack) == nil {
		p.Policy.Consistency = manifest.ConsistencyStopped
	}
}

// ReadyTask returns a healthy task that runs on the part's data, or nil.
func (p Part) ReadyTask(v *state.View, stack string) *state.Task {
	for id, e := range v.TasksOf(state.ServiceKey(stack, p.Service)) {
		r, _ := v.Reports.Get(id)
		hasData := e.Value.Node == p.Node && (p.Slot == 0 || e.Value.Slot == p.Slot)
		if healthy := r.Value.Running() && r.Value.Ready(); hasData && healthy && e.Value.Desired == state.DesiredRun {
			return &e.Value
		}
	}
	return nil
}

// Joins reports whether a part is saved during the same stop as a group of others.
func (p Part) Joins(group []Part) bool {
	return !slices.ContainsFunc(group, func(o Part) bool {
		areDefaults := IsPlainDefault(&p.Policy) && IsPlainDefault(&o.Policy)
		return !areDefaults || p.IsSeparate() || o.IsSeparate() || o.Service == p.Service || o.IsUnreachable != p.IsUnreachable
	})
}

// IsJointDump reports whether a part is one dump for several volumes.
func (p Part) IsJointDump() bool {
	return p.Policy.Consistency == manifest.ConsistencyDump && len(p.Outermost()) > 1
}

// Inherits reports whether a snapshot, which any stack may have taken, has one of the part's volumes.
func (p Part) Inherits(s Snapshot) bool {
	return !p.InPlace && s.Source == p.Source && slices.ContainsFunc(p.Volumes, func(vol state.Volume) bool {
		return s.Has(vol) && (vol.Kind != manifest.MountBind || s.NodeID == vol.Node) // each node has its own
	})
}

// Outermost returns the volumes of the part that no other of them contains.
func (p Part) Outermost() (roots []state.Volume) {
	for _, vol := range p.Volumes {
		if !slices.ContainsFunc(roots, func(root state.Volume) bool { return ContainsVolume(root, vol) }) {
			roots = append(slices.DeleteFunc(roots, func(root state.Volume) bool { return ContainsVolume(vol, root) }), vol)
		}
	}
	return roots
}

// CheckCommand returns the command that must succeed on the part's restored data, or nil.
func (p Part) CheckCommand() []string {
	if p.Policy.Verify == nil {
		return nil
	}
	return p.Policy.Verify.Command
}

// Origin returns the old path of a part that is a moving host path.
func (p Part) Origin() string { return p.HostPaths[p.Volumes[0].Name] }

// Destination returns the new path of a part that is a moving host path.
func (p Part) Destination() string { return p.Destinations[p.Volumes[0].Name] }

// NeedsSizes reports whether the part's backup depends on what is on the disk.
func (p Part) NeedsSizes() bool {
	savesFiles := len(p.Volumes) > 0 && p.Policy.Consistency != manifest.ConsistencyDump
	return savesFiles && (p.Policy.MaxSize > 0 || len(p.HostPaths) > 0 || p.IsSeparate())
}

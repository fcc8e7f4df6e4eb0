package volumes

import (
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// BackupHistory is the backup state of a service. Its times are wall times.
type BackupHistory struct {
	Cron     string                  `json:"cron,omitempty"`
	TimeZone string                  `json:"timeZone,omitempty"`
	Since    time.Time               `json:"since"`             // of this schedule
	Tick     time.Time               `json:"tick"`              // ticks up to this time are handled
	Results  map[string]BackupResult `json:"results,omitempty"` // by replica
	// Saved lists the volumes in the last snapshot of each replica. Earlier releases did not record them.
	Saved map[string][]state.Volume `json:"saved,omitempty"`
	Dumps map[string]DumpRecord     `json:"dumps,omitempty"` // by replica
	// The source and the repository of the last snapshot. Earlier releases did not record them.
	Source     string `json:"source,omitempty"`
	Repository string `json:"repository,omitempty"`
	// The schedule of rehearsals, and the time up to which its ticks are handled.
	VerifyCron string    `json:"verifyCron,omitempty"`
	VerifyTick time.Time `json:"verifyTick,omitzero"`
}

// DumpRecord is what a rehearsal has proved about the dumps of one command.
type DumpRecord struct {
	Command   string `json:"command"`             // hash of the one that wrote the last snapshot
	Confirmed int64  `json:"confirmed,omitempty"` // size of its dump that passed the last rehearsal's command
	Good      int64  `json:"good,omitempty"`      // size of its last dump that was not suspect
}

// ResultIn returns the result of a replica, without a success that is in another repository.
func (h BackupHistory) ResultIn(repository, replica string) BackupResult {
	if h.Repository != "" && h.Repository != repository {
		return BackupResult{Error: h.Results[replica].Error}
	}
	return h.Results[replica]
}

// Next returns the first tick after a time, or zero if there is none.
func (h BackupHistory) Next(now plan.Now, after time.Time) time.Time {
	if h.Cron == "" || now.Calendar == nil || after.IsZero() {
		return time.Time{}
	}
	return now.Calendar.Next(h.Cron, h.TimeZone, after)
}

// EnsureMaps makes Results and Saved writable.
func (h *BackupHistory) EnsureMaps() {
	if h.Results == nil {
		h.Results = map[string]BackupResult{}
	}
	if h.Saved == nil {
		h.Saved = map[string][]state.Volume{}
	}
}

// AddResults reports whether the operation concerns the service. It drops replicas that are gone.
func (h *BackupHistory) AddResults(op *Operation, service string, current []Part) (added bool) {
	h.EnsureMaps()
	for _, part := range op.Parts {
		if part.Service != service {
			continue
		}
		isSaved := op.Error == "" && part.Snapshot.ID != ""
		if isSaved {
			h.enterRepository(part.Policy.Repository)
		}
		result, s := h.Results[part.Replica], part.Snapshot
		result.Error = op.Error
		result.IsUnreachable = op.IsUnreachable
		result.AwaitsNode = op.WasCutOff && op.Trigger != Update && part.Replica != ClusterState
		if isSaved {
			result.LastSuccess, result.Snapshot, result.Bytes, result.Suspect = s.Time, s.ID, s.Bytes, s.Suspect
			h.Saved[part.Replica] = part.Volumes
			h.Source = part.Source
			h.recordDump(part)
		}
		h.Results[part.Replica], added = result, true
	}
	maps.DeleteFunc(h.Results, func(replica string, _ BackupResult) bool {
		return !slices.ContainsFunc(current, func(p Part) bool {
			isState := replica == ClusterState && p.Policy.ClusterState
			if p.Policy.Default || !p.Policy.ClusterState { // another service may accompany it next time
				isState = replica == ClusterState && op.Parts[0].Replica == ClusterState
			}
			return p.Service == service && (p.Replica == replica || isState)
		})
	})
	maps.DeleteFunc(h.Saved, func(replica string, _ []state.Volume) bool { return h.Results[replica].Snapshot == "" })
	maps.DeleteFunc(h.Dumps, func(replica string, _ DumpRecord) bool { return h.Results[replica].Snapshot == "" })
	return added
}

// enterRepository forgets the successes of all replicas in an earlier repository.
func (h *BackupHistory) enterRepository(name string) {
	for _, replica := range state.Keys(h.Results) {
		h.Results[replica] = h.ResultIn(name, replica)
	}
	h.Repository = name
}

// CurrentResult returns the result of a part without a success that is about other data: a volume that has since
// been replaced, or a copy that has been rejected.
func (h BackupHistory) CurrentResult(p Part, rejected []string) BackupResult {
	result, saved := h.ResultIn(p.Policy.Repository, p.Replica), h.Saved[p.Replica]
	isCurrent := func(vol state.Volume) bool {
		isSame := func(o state.Volume) bool { return ContainsVolume(vol, o) }
		return slices.ContainsFunc(p.Volumes, isSame) && (vol.Node == p.Node || !slices.Contains(rejected, vol.Node))
	}
	if len(saved)+len(rejected) > 0 && !slices.ContainsFunc(saved, isCurrent) {
		return BackupResult{Error: result.Error}
	}
	return result
}

// HasSnapshot reports whether a backup of a service has succeeded.
func HasSnapshot(v *state.View, service string) bool {
	e, _ := BackupHistories.Get(v, service)
	for _, replica := range state.Keys(e.Value.Results) {
		if e.Value.Results[replica].Snapshot != "" {
			return true
		}
	}
	return false
}

// HasVolume reports whether a volume of the last snapshots is still on record.
func (h BackupHistory) HasVolume(v *state.View) bool {
	for _, replica := range state.Keys(h.Saved) {
		for _, e := range v.Volumes.All() {
			if Group(h.Saved[replica]).Overlaps(Group{e.Value}) {
				return true
			}
		}
	}
	return false
}

// SetDump stores the dump record of a replica, or deletes it if it has no command.
func (h *BackupHistory) SetDump(replica string, dump DumpRecord) {
	if delete(h.Dumps, replica); dump.Command == "" {
		return
	}
	if h.Dumps == nil {
		h.Dumps = map[string]DumpRecord{}
	}
	h.Dumps[replica] = dump
}

// recordDump drops the confirmation unless the same command has written the part's snapshot.
func (h *BackupHistory) recordDump(part Part) {
	command := ""
	if part.Snapshot.Dump {
		command = manifest.Hash(part.Policy.Dump)
	}
	dump := h.Dumps[part.Replica]
	if command != dump.Command {
		dump = DumpRecord{Command: command}
	}
	if part.Snapshot.Suspect == "" {
		dump.Good = part.Snapshot.Bytes
	}
	h.SetDump(part.Replica, dump)
}

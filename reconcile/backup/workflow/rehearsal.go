package workflow

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file starts restore rehearsals and records their results.

// PlanRehearsal returns the verification that restores snapshots into scratch volumes.
func PlanRehearsal(v *state.View, stack string, in volumes.Rehearsal) (volumes.Operation, error) {
	parts, err := SelectParts(v, stack, in.SnapshotSelection)
	p := planner{v: v, coverage: coverage.New(v)}
	if others := slices.DeleteFunc(slices.Clone(parts), func(part volumes.Part) bool { return p.isLibrary(stack, part) }); len(others) > 0 {
		parts = others
	}
	for i := range parts {
		if len(in.Command) > 0 {
			parts[i].Policy.Verify = &manifest.BackupVerify{Command: in.Command}
		}
	}
	return volumes.Operation{Kind: volumes.Verify, Rehearse: true, Trigger: volumes.Manual, Stack: stack, Parts: parts}, err
}

// isLibrary reports whether a part is separate and has no database. A rehearsal would download it for nothing.
func (p *planner) isLibrary(stack string, part volumes.Part) bool {
	return part.IsSeparate() && p.coverage.UploadOf(stack, part).DatabaseBytes == 0
}

// startRehearsals handles each tick of a verify schedule once. It rehearses the last successful backup
// of each replica.
func (p *planner) startRehearsals(name string) {
	wall := p.now.Wall.UTC()
	for _, m := range coverage.MembersOf(p.v, name) {
		service, spec, key := m.Spec.Name, m.Spec, m.Key()
		e, known := volumes.BackupHistories.Get(p.v, key)
		if spec.Backup == nil || !known || p.changes(volumes.BackupHistories.Key(key)) {
			continue // a change of the history causes another step
		}
		h, cron := e.Value, ""
		if spec.Backup.Verify != nil {
			cron = spec.Backup.Verify.Cron
		}
		var item state.Item
		isRunning := func(op *volumes.Operation) bool {
			return op.Rehearse && !op.IsDecided() && op.Parts[0].Service == service
		}
		switch next := (volumes.BackupHistory{Cron: cron, TimeZone: h.TimeZone}).Next(p.now, h.VerifyTick); {
		case h.VerifyCron != cron:
			h.VerifyCron = cron
		case next.IsZero():
			continue
		case h.VerifyTick.After(wall.Add(time.Hour)): // an earlier leader's clock was wrong
		case wall.Before(next):
			p.hasPassed(p.now.Log.Add(min(next.Sub(wall), time.Hour))) // the wall clock may jump
			continue
		case p.latest(name, volumes.Scheduled, isRunning) == nil:
			for _, part := range p.coverage.ServiceParts(m) {
				part.Snapshot.ID = h.ResultIn(part.Policy.Repository, part.Replica).Snapshot
				if part.Snapshot.ID != "" && !isScaledAway(p.v, key, spec, part) && !p.isLibrary(name, part) {
					op := p.newBackup(name, volumes.Scheduled, "verify/"+key+"/"+part.Node+"/"+part.Replica)
					op.Kind, op.Rehearse, op.Parts = volumes.Verify, true, []volumes.Part{part}
					item = append(item, volumes.CreateOperation(op, p.now))
				}
			}
		}
		h.VerifyTick = wall
		p.items = append(p.items, append(item, volumes.BackupHistories.Put(key, e.Version, h)))
	}
}

// changes reports whether this step already changes a record.
func (p *planner) changes(key string) bool {
	return slices.ContainsFunc(p.items, func(item state.Item) bool {
		return slices.ContainsFunc(item, func(c state.Change) bool { return c.Key == key })
	})
}

// recordRehearsal stores the result of a rehearsal of the last backup. An interrupted rehearsal, or one
// of an older snapshot, says nothing about it.
func (p *planner) recordRehearsal(op *volumes.Operation) state.Item {
	isRefused := slices.ContainsFunc(op.Nodes(), func(node string) bool {
		e, _ := volumes.OperationReports.OnNode(node).Get(p.v, op.ID)
		return e.Value.IsRefusal
	})
	if op.Abort != "" || isRefused && op.Trigger == volumes.Manual {
		return nil
	}
	return p.updateResults(op, func(h *volumes.BackupHistory, r *volumes.BackupResult, part volumes.Part) {
		if !strings.HasPrefix(r.Snapshot, part.Snapshot.ID) {
			return
		}
		r.VerifyError, r.VerifiedByCommand = op.Error, op.Error == "" && len(part.CheckCommand()) > 0
		if op.Error == "" {
			r.LastVerified = p.now.Wall.UTC()
		}
		dump := h.Dumps[part.Replica]
		dump.Confirmed = 0
		if r.VerifiedByCommand && dump.Command != "" {
			r.Suspect, dump.Confirmed = "", r.Bytes // the dump is small, but has the data
			dump.Good = r.Bytes
		}
		h.SetDump(part.Replica, dump)
	})
}

// isDumpConfirmed reports whether the last rehearsal vouches for a dump: it passed a command on a dump of the same
// command that was at most twice as large. The size reveals a change of what the command reads, such as a variable.
func isDumpConfirmed(v *state.View, stack string, part volumes.Part, size int64) bool {
	e, _ := volumes.BackupHistories.Get(v, state.ServiceKey(stack, part.Service))
	dump := e.Value.Dumps[part.Replica]
	return dump.Confirmed > 0 && size >= dump.Confirmed/2 && dump.Command == manifest.Hash(part.Policy.Dump)
}

// CheckDumpSize returns why a dump of a part is implausibly small for the disk space of its volumes, or "".
// A rehearsal can confirm small dumps.
func CheckDumpSize(v *state.View, stack string, part volumes.Part, dump, disk int64) string {
	// A database without rows takes tens of megabytes, and its logs can take gigabytes. So the first
	// bound only catches a dump that has no tables.
	const emptyRatio, logBytes, dataRatio = 50_000, 2 << 30, 1000
	if dump >= max(disk/emptyRatio, (disk-logBytes)/dataRatio) || isDumpConfirmed(v, stack, part, dump) {
		return ""
	}
	return fmt.Sprintf("the dump has only %d bytes for %d MiB of files; check that the dump command selects the "+
		"right database, or confirm its content with `gitopsctl volume verify %s --restore -- COMMAND`",
		dump, disk>>20, state.ServiceKey(stack, part.Service))
}

// CheckDumpShrinkage returns why a new dump of a part is implausibly small beside the last good one, or "".
func CheckDumpShrinkage(v *state.View, stack string, part volumes.Part, size int64) string {
	const minBytes, ratio = 64 << 10, 10
	key := state.ServiceKey(stack, part.Service)
	e, _ := volumes.BackupHistories.Get(v, key)
	last := e.Value.Dumps[part.Replica]
	if last.Good < minBytes || size >= last.Good/ratio || last.Command != manifest.Hash(part.Policy.Dump) {
		return ""
	}
	return fmt.Sprintf("the dump has shrunk from %d to %d bytes; check that the service still has its data, "+
		"and confirm that with `gitopsctl volume verify %s --restore -- COMMAND`", last.Good, size, key)
}

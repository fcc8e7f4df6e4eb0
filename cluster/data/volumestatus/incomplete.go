package volumestatus

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// This file reports the data that the backups of a service would not bring back.

// explainIncomplete says why the last snapshot of a part would not, or returns "". result is the part's current one.
func explainIncomplete(h volumes.BackupHistory, p volumes.Part, result api.BackupResult) string {
	if result.Snapshot == "" {
		return ""
	}
	saved := h.Saved[p.Replica]
	var all, unsaved []string
	for _, vol := range p.Outermost() {
		isSaved := slices.ContainsFunc(saved, func(o state.Volume) bool { return volumes.ContainsVolume(o, vol) })
		isAssumed := len(saved) == 0 && !vol.Kind.IsWorkCopy() // releases that recorded none did not save work copies
		isNotDue := vol.Kind.IsWorkCopy() && h.Cron != ""      // its first write may have followed the last scheduled backup
		if !isSaved && !isAssumed && !isNotDue && !vol.Unwritten {
			unsaved = append(unsaved, vol.Name)
		}
		all = append(all, vol.Name)
	}
	switch {
	case len(p.TooLarge) > 0:
		return "it no longer covers " + state.ListSome(p.TooLarge) + "; see `gitopsctl volume status`"
	case len(unsaved) > 0:
		return "it has no snapshot of " + state.ListSome(unsaved) + "; take one with `gitopsctl volume backup " + p.Volumes[0].Stack + "`"
	case p.IsJointDump() && p.InPlace && p.Policy.Default:
		return explainDumpOnly(p)
	case p.IsJointDump() && !p.InPlace && !result.VerifiedByCommand:
		return "one dump stands for " + state.ListSome(all) + ", which a restore all empties; exclude the mounts that the " +
			"dump does not contain, or confirm it with `gitopsctl volume verify --restore` and a command"
	}
	return ""
}

// explainDumpOnly describes one dump for several host paths.
func explainDumpOnly(p volumes.Part) string {
	return "only the dump of " + p.Service + " is saved, not the files of its host paths; remove dump and restore to save " +
		"the files, or exclude the mounts that the dump does not contain"
}

func incompleteNotices(h volumes.BackupHistory, c *coverage.Index, m coverage.Member, now time.Time) (notices []api.Notice) {
	v, name, service := c.View, m.Stack.Name, m.Spec.Name
	for _, p := range c.ServiceParts(m) {
		gap := c.ExplainPending(name, p, now)
		if why := cmp.Or(gap.Problem, explainIncomplete(h, p, h.CurrentResult(p, volumes.RejectedNodes(v, p.Volumes)))); why != "" {
			notices = append(notices, api.Notice{Stack: name, Service: service, Action: gap.Fix, Reason: state.Reason{
				ID: catalog.BackupIncomplete, Message: "the backup of " + state.ServiceKey(name, service) + " is incomplete: " + why,
			}})
		}
	}
	return notices
}

// firstStopNotice announces the first default backup of a service in another format than Compose. Earlier releases
// passed those by, and such a service may not expect to be stopped.
func firstStopNotice(h volumes.BackupHistory, m coverage.Member, now plan.Now) []api.Notice {
	next, isCompose := h.Next(now, h.Tick), !m.Spec.Main().ScratchVolumes
	if isCompose || !volumes.IsPlainDefault(m.Spec.Backup) || len(h.Results) > 0 || next.IsZero() {
		return nil
	}
	message := "defaults.backup stops " + m.Key() + " briefly for each backup, first at " + next.UTC().Format(time.RFC3339)
	return []api.Notice{{
		Stack: m.Stack.Name, Service: m.Spec.Name, Reason: state.Reason{ID: catalog.BackupAnnounced, Message: message},
		Action: "to keep it running, give it a dump or `backup: false` under x-gitops",
	}}
}

const lapseFix = "if that is a mistake, correct include, exclude or the backup policy; `gitopsctl volume status` says why"

func lapseNotices(v *state.View, now plan.Now) (notices []api.Notice) {
	byStack := map[string][]string{}
	for key, e := range workflow.Lapses.All(v) {
		if vol, exists := v.Volumes.Get(key); exists && now.Log.Sub(e.Value.Since) < workflow.LapseTime {
			byStack[e.Value.Stack] = append(byStack[e.Value.Stack], vol.Value.Name)
		}
	}
	for _, stack := range state.Keys(byStack) {
		why := state.Reason{ID: catalog.BackupLapsed, Message: stack + " no longer backs up " + state.ListSome(byStack[stack])}
		notices = append(notices, api.Notice{Stack: stack, Reason: why, Action: lapseFix + "; this warning ends after 7 days"})
	}
	return notices
}

// waitingNotices reports the services whose backup policy in Git awaits a move, and that had none before.
func waitingNotices(c *coverage.Index) (notices []api.Notice) {
	for name := range c.View.Stacks.All() {
		_, rel := coverage.Applied(c.View, name)
		if !rel.Stack.HasBackups {
			continue
		}
		var unsaved []string
		for _, m := range coverage.MembersOf(c.View, name) {
			isWanted := c.View.ServiceSpec(rel.Services[m.Spec.Name]).Backup != nil
			if m.IsWaiting && m.Spec.Backup == nil && isWanted && writesData(c, m) {
				unsaved = append(unsaved, m.Key())
			}
		}
		if len(unsaved) > 0 {
			message := strings.Join(unsaved, ", ") + " has no backup until its data has moved, " +
				"because the policy in Git is for its new node"
			notices = append(notices, api.Notice{
				Stack: name, Reason: state.Reason{ID: catalog.BackupFailed, Message: message},
				Action: "run the `gitopsctl volume move` that `gitopsctl status " + name + "` prints",
			})
		}
	}
	return notices
}

func writesData(c *coverage.Index, m coverage.Member) bool {
	for _, e := range c.View.Volumes.All() {
		if c.MayMigrate(m, e.Value) {
			return true
		}
	}
	return false
}

// leftOutNotices reports what the backups of a service skip although nothing excludes it.
func leftOutNotices(c *coverage.Index, m coverage.Member) (notices []api.Notice) {
	for _, gap := range c.GapsOf(m) {
		why := state.Reason{ID: catalog.BackupLeftOut, Message: gap.Problem}
		notices = append(notices, api.Notice{Stack: m.Stack.Name, Service: m.Spec.Name, Reason: why, Action: gap.Fix})
	}
	return notices
}

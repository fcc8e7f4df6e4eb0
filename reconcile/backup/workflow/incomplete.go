package workflow

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the backups that have succeeded, but would not bring back every volume of their service.

// incompleteness says why the last snapshot of a part would not, or returns "". result is the part's current one.
func (h history) incompleteness(p Part, result api.BackupResult) string {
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
	case len(p.tooLarge) > 0:
		return "it no longer covers " + state.ListSome(p.tooLarge) + "; see `gitopsctl volume status`"
	case len(unsaved) > 0:
		return "it has no snapshot of " + state.ListSome(unsaved) + "; take one with `gitopsctl volume backup " + p.Volumes[0].Stack + "`"
	case p.isJointDump() && p.InPlace && p.Policy.Default:
		return p.explainDumpOnly()
	case p.isJointDump() && !p.InPlace && !result.VerifiedByCommand:
		return "one dump stands for " + state.ListSome(all) + ", which a restore all empties; exclude the mounts that the " +
			"dump does not contain, or confirm it with `gitopsctl volume verify --restore` and a command"
	}
	return ""
}

// explainDumpOnly describes one dump for several host paths.
func (p Part) explainDumpOnly() string {
	return "only the dump of " + p.Service + " is saved, not the files of its host paths; remove dump and restore to save " +
		"the files, or exclude the mounts that the dump does not contain"
}

// findFormerPath returns the path at which the service's data is no longer mounted, but which it still writes to on
// the part's node, or "".
func findFormerPath(v *state.View, stack string, part Part) string {
	for _, paths := range state.FormerPaths.OnNode(part.Node).All(v) {
		for id, e := range v.TasksOf(state.ServiceKey(stack, part.Service)) {
			if path := paths.Value[id]; path != "" && (part.Slot == 0 || e.Value.Slot == part.Slot) {
				return path
			}
		}
	}
	return ""
}

// isJointDump reports whether a part is one dump for several volumes.
func (p Part) isJointDump() bool {
	return p.Policy.Consistency == manifest.ConsistencyDump && len(p.Outermost()) > 1
}

func (h history) incompleteNotices(c *coverage, m member) (notices []api.Notice) {
	v, name, service := c.v, m.stack.Name, m.spec.Name
	for _, p := range c.serviceParts(m) {
		if why := h.incompleteness(p, h.currentResult(p, volumes.RejectedNodes(v, p.Volumes))); why != "" {
			notices = append(notices, api.Notice{Stack: name, Service: service, Reason: state.Reason{
				ID: catalog.BackupIncomplete, Message: "the backup of " + state.ServiceKey(name, service) + " is incomplete: " + why,
			}})
		}
	}
	return notices
}

// ExpectsFiles reports whether a backup of a part is suspect without a file. The default policy also covers directories
// that are always empty.
func ExpectsFiles(v *state.View, stack string, part Part) bool {
	last := lastResult(v, stack, part)
	return !part.Policy.Default || last.Bytes > 0 || last.Suspect != ""
}

package volumestatus

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// emptiedTime is how long an emptied directory is reported. Some are emptied in normal use, such as an inbox.
const emptiedTime = 7 * 24 * time.Hour

// doubtContent says why the last snapshot may not bring back what a user expects of a volume, or returns a zero reason.
func doubtContent(c *coverage.Index, stack string, part volumes.Part, vol state.Volume, now time.Time) state.Reason {
	if !part.NeedsSizes() {
		return state.Reason{}
	}
	e, _ := coverage.Sizes.Get(c.View, coverage.SizeKey(part, vol))
	saved := e.Value.Saved
	if saved.Filled.ID != "" && !saved.Emptied.IsZero() && now.Sub(saved.Emptied) < emptiedTime {
		why := state.Reason{ID: catalog.BackupSuspect, Message: fmt.Sprintf("%s had %s, and was empty at its last backup",
			vol.Name, plain.Size(saved.Filled.Bytes))}
		return why.Advise("if that is a loss, run `gitopsctl volume restore %s %.8s`", manifest.ShellWord(volumes.Key(vol)), saved.Filled.ID)
	}
	if len(saved.Gaps) == 0 {
		return state.Reason{}
	}
	current := slices.Concat(c.DeclaredGaps(stack, part, vol), e.Value.Mounts, e.Value.Repositories)
	lacking := slices.DeleteFunc(saved.Gaps, func(gap string) bool { return volumes.IsWithinAny(gap, current) })
	if len(lacking) == 0 {
		return state.Reason{}
	}
	why := state.Reason{ID: catalog.BackupIncomplete, Message: "the last snapshot of " + vol.Name + " lacks " + state.ListSome(lacking)}
	return why.Advise("run `gitopsctl volume backup %s`", stack)
}

func contentNotices(c *coverage.Index, m coverage.Member, now time.Time) (notices []api.Notice) {
	for _, part := range c.ServiceParts(m) {
		for _, vol := range part.Volumes {
			why := doubtContent(c, m.Stack.Name, part, vol, now)
			if why.ID != "" && workflow.LastResult(c.View, m.Stack.Name, part).Suspect == "" { // that has a notice of its own
				notices = append(notices, api.Notice{Stack: m.Stack.Name, Service: part.Service, Reason: why})
			}
		}
	}
	return notices
}

package volumeops

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// presenceInterval is how often a node looks for its last snapshots in the repositories that are directories.
const presenceInterval = 30 * time.Second

// runPresenceLoop reports a repository that is unmounted or emptied, without waiting for the next backup.
func (s *service) runPresenceLoop(ctx context.Context, st control.State) error {
	work := periodic.Work{Name: "repositories", Interval: presenceInterval, Delay: presenceInterval, Log: st, MayHang: true}
	work.Do(ctx, func(v *state.View) {
		items := workflow.SurveyDirectories(v, s.ID, restic.LacksSnapshot)
		items = append(items, workflow.SurveyRepositories(v, s.ID, restic.LacksRepository)...)
		if err := control.ProposeAll(ctx, st, "node/"+s.ID, items); err != nil {
			s.Logger.Debug("failed to report missing snapshots; retrying", "err", err)
		}
	})
	return nil
}

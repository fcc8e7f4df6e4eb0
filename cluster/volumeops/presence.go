package volumeops

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/cluster/internal/restic"
	"github.com/gitopsd/gitopsd/cluster/volumeops/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// presenceInterval is how often a node looks for its last snapshots in the repositories that are directories.
const presenceInterval = 30 * time.Second

// runPresenceLoop reports a repository that is unmounted or emptied, without waiting for the next backup.
func (s *service) runPresenceLoop(ctx context.Context, st control.State) error {
	for ctxtime.Sleep(ctx, presenceInterval); ctx.Err() == nil; ctxtime.Sleep(ctx, presenceInterval) {
		found := make(chan []state.Item, 1)
		// A mount that hangs must not keep the agent from exiting.
		go func() { found <- workflow.SurveyDirectories(st.View(), s.ID, restic.LacksSnapshot) }()
		select {
		case <-ctx.Done():
		case items := <-found:
			if err := control.ProposeAll(ctx, st, "node/"+s.ID, items); err != nil {
				s.Logger.Debug("failed to report missing snapshots; retrying", "err", err)
			}
		}
	}
	return nil
}

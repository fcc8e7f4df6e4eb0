package notify

import (
	"context"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// announceAttempts is how often an announcement is tried, a minute apart.
const announceAttempts = 5

// announce sends an error to each destination that takes it. It stores nothing, so it works while the dispatcher may
// not run.
func (n notifier) announce(ctx context.Context, title string, why state.Reason) {
	news := describe(kindNotice, api.NotifySeverityError, "", title, why)
	news.ID, news.Time, news.Count = shortHash(why.Message), n.host.Now().Wall.UTC(), 1
	var running sync.WaitGroup
	for name, to := range destinations.All(n.host.View()) {
		if !to.Value.accepts(news) {
			continue
		}
		running.Go(func() {
			for attempt := 1; ; attempt++ {
				err := n.send(ctx, to.Value, []notification{news})
				if err == nil {
					return
				}
				n.host.Logger.Warn("failed to send a notification", "destination", name, "err", err)
				if attempt == announceAttempts || !ctxtime.Sleep(ctx, time.Minute) {
					return
				}
			}
		})
	}
	running.Wait()
}

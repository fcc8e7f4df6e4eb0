package api

import (
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

// RelayedWebhook is the reason of an [OpSync] with which a node passes a webhook to the leader. It only triggers a poll.
const RelayedWebhook = "relayed webhook"

// RetriedSync is the reason of an [OpSync] whose caller tries again after [ReasonSourceUnreachable]. The source then
// does not count as failing before its polls say so. Such a sync also fails while the tip has not passed its checks.
const RetriedSync = "retried by the caller"

// ReasonSourceUnreachable is the reason of such a sync's error, if a Git server that has worked does not answer.
const ReasonSourceUnreachable = catalog.SourceFetch

// ListPolls returns the time of each source's next poll, by its name.
var ListPolls = newEndpoint[struct{}, map[string]time.Time]("GET /v1/polls", RoleViewer, stackScope,
	"List when each source is polled next")

// VisiblePolls removes the sources that the caller may not see.
func (r Reader) VisiblePolls(polls map[string]time.Time) map[string]time.Time {
	visible := r.caller.visibleSources(r.backend.View())
	maps.DeleteFunc(polls, func(name string, _ time.Time) bool {
		return !slices.ContainsFunc(visible, func(s SourceStatus) bool { return s.Name == name })
	})
	return polls
}

package admission

import (
	"errors"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// An unreachable Git server is reported once its outage exceeds both limits. The count alone does not suffice, because
// webhooks and retries can cause several polls within seconds.
const (
	toleratedPolls  = 2
	toleratedOutage = 2 * time.Minute
)

// outage is a series of polls that failed to reach a Git server.
type outage struct {
	since time.Time
	polls int
}

// outages holds the current outage of each source. It is safe for concurrent use.
type outages struct {
	mu     sync.Mutex
	failed map[string]outage
}

// IsOutage reports whether a fetch has failed for a cause that may end by itself. A source that has never worked is more
// likely to have a wrong URL.
func IsOutage(source *state.Source, err error) bool {
	var cause interface{ IsTransient() bool }
	return errors.As(err, &cause) && cause.IsTransient() && source.Seen.Commit != ""
}

// tolerate records the result of a poll, and reports whether it is a failure that nobody needs to know of yet.
func (o *outages) tolerate(source *state.Source, err error) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !IsOutage(source, err) {
		delete(o.failed, source.Name)
		return false
	}
	if o.failed == nil {
		o.failed = map[string]outage{}
	}
	current := o.failed[source.Name]
	if current.polls == 0 {
		current.since = time.Now()
	}
	current.polls++
	o.failed[source.Name] = current
	return current.polls <= toleratedPolls || time.Since(current.since) < toleratedOutage
}

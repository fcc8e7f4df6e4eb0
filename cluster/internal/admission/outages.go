package admission

import (
	"errors"
	"sync"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// toleratedPolls is how many polls in a row may fail to reach a Git server before that is reported.
const toleratedPolls = 2

// outages counts those polls by source. It is safe for concurrent use.
type outages struct {
	mu     sync.Mutex
	failed map[string]int
}

// tolerate records the result of a poll, and reports whether it is a failure that nobody needs to know of yet. A source
// that has never worked is more likely to have a wrong URL.
func (o *outages) tolerate(source *state.Source, err error) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	var cause interface{ IsTransient() bool }
	if !errors.As(err, &cause) || !cause.IsTransient() {
		delete(o.failed, source.Name)
		return false
	}
	if o.failed == nil {
		o.failed = map[string]int{}
	}
	o.failed[source.Name]++
	return o.failed[source.Name] <= toleratedPolls && source.Seen.Commit != ""
}

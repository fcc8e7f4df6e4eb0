package forge

import (
	"context"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// writeInterval is the pause that GitHub asks for between two writes. It allows 80 a minute.
const writeInterval = time.Second

// pacers holds the pacer of each API root. GitHub counts the writes of an account, which several clients share.
var pacers sync.Map

type pacer struct {
	mu   sync.Mutex
	next time.Time
}

func pacerFor(root string) *pacer {
	p, _ := pacers.LoadOrStore(root, &pacer{})
	return p.(*pacer)
}

// awaitTurn waits until the next write may be sent, or ctx ends.
func (p *pacer) awaitTurn(ctx context.Context) {
	p.mu.Lock()
	wait := max(time.Until(p.next), 0)
	p.next = time.Now().Add(wait + writeInterval)
	p.mu.Unlock()
	ctxtime.Sleep(ctx, wait)
}

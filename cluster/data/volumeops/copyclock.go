package volumeops

import (
	"context"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// This file times the copy for which a new task waits. It may take any time while it advances.

// copyClock follows the checkpoint of one task.
type copyClock struct {
	mu              sync.Mutex
	began, advanced time.Time     // began is zero between the copies
	earlier         time.Duration // of those that have ended
	done            int64
	show            func(done int64)
}

func (k *keeper) clockOf(task string) *copyClock {
	clock, _ := k.clocks.LoadOrStore(task, &copyClock{})
	return clock.(*copyClock)
}

func (c *copyClock) start() (stop func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.began = time.Now()
	c.advanced = c.began
	return func() {
		total := c.total()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.earlier = total
		c.began = time.Time{}
	}
}

// showProgress puts the copied bytes into the status of the task that ctx belongs to.
func (c *copyClock) showProgress(ctx context.Context, total int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.show = func(done int64) { runtime.ReportProgress(ctx, min(done, total), total) }
}

func (c *copyClock) add(bytes int64) {
	c.advance()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done += bytes; c.show != nil {
		c.show(c.done)
	}
}

func (c *copyClock) advance() { c.advanceTo(time.Now()) }

func (c *copyClock) advanceTo(at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at.After(c.advanced) {
		c.advanced = at
	}
}

func (c *copyClock) checkAdvancing() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.advanced) > copyStallLimit {
		return context.DeadlineExceeded
	}
	return nil
}

// total returns the time of all copies. That of one that hangs ends at the limit.
func (c *copyClock) total() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.began.IsZero() {
		return c.earlier
	}
	return c.earlier + min(time.Since(c.began), c.advanced.Sub(c.began)+copyStallLimit)
}

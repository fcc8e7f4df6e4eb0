package ingress

import (
	"fmt"
	"hash/maphash"
	"net/http"
	"net/url"
	"regexp"
	"sync/atomic"
	"time"
)

// This file tells the errors of pages that have worked from those of pages that have always failed.

const (
	rememberedPaths = 256 // of a route; a path may displace another
	maxShownPath    = 100
)

var (
	pathSeed = maphash.MakeSeed()
	// secretSegment matches the parts of a path that may be a token.
	secretSegment = regexp.MustCompile(`[^/]{16,}|[^/]*[^/A-Za-z._-][^/]{3,}`)
)

type pathCounters struct {
	slots [rememberedPaths]struct {
		hash         atomic.Uint64
		failingSince atomic.Int64 // uptime
	}
	unproven, recoveries atomic.Uint64
	last                 atomic.Pointer[failedPath]
}

type failedPath struct {
	path  string
	since time.Duration // uptime
}

func (c *pathCounters) observe(path string, status int, isUnanswered bool) {
	hash := maphash.String(pathSeed, path)
	slot := &c.slots[hash%rememberedPaths]
	hasWorked := slot.hash.Load() == hash
	switch hasFailed := status >= http.StatusInternalServerError || isUnanswered; {
	case hasFailed && hasWorked:
		slot.failingSince.CompareAndSwap(0, int64(uptime()))
		c.last.Store(&failedPath{path, time.Duration(slot.failingSince.Load())})
	case hasFailed:
		c.unproven.Add(1)
	case status < http.StatusBadRequest && (!hasWorked || slot.failingSince.Load() != 0):
		if hasWorked {
			c.recoveries.Add(1)
		}
		slot.hash.Store(hash)
		slot.failingSince.Store(0)
	}
}

func (c *pathCounters) addTo(r *RouteStats) {
	r.Unproven = c.unproven.Load()
	r.Recoveries = c.recoveries.Load()
	if last := c.last.Load(); last != nil {
		shown := url.URL{Path: secretSegment.ReplaceAllString(last.path, "...")}
		r.FailedPath = fmt.Sprintf("%.*s", maxShownPath, shown.EscapedPath())
		r.PathFailed = uptime() - last.since
	}
}

package ingress

import (
	"fmt"
	"hash/maphash"
	"net/http"
	"net/url"
	"regexp"
	"sync"
	"sync/atomic"
	"time"
)

// This file tells the errors of pages that have worked from those of pages that have always failed.

const (
	// A route remembers 256 paths. A new one displaces the least recently requested of its bucket, unless that fails.
	pathBuckets, pathsPerBucket = 64, 4

	maxShownPath    = 100
	failureLifetime = time.Hour // without a request for the path
)

var (
	pathSeed = maphash.MakeSeed()
	// secretSegment matches the parts of a path that may be a token.
	secretSegment = regexp.MustCompile(`[^/]{16,}|[^/]*[^/A-Za-z._-][^/]{3,}`)
)

type pathCounters struct {
	buckets              [pathBuckets]pathBucket
	unproven, recoveries atomic.Uint64
	last                 atomic.Pointer[failedPath]
}

type pathBucket struct {
	mu    sync.Mutex
	paths [pathsPerBucket]workingPath
}

// workingPath is a path that has worked. Its times are uptimes.
type workingPath struct {
	hash                   uint64
	firstWorked, requested time.Duration
	failure                *failedPath // nil while it works
}

type failedPath struct {
	shown  string
	since  time.Duration // uptime
	errors uint64        // guarded by the bucket
}

func (p *workingPath) isFailing(now time.Duration) bool {
	return p.failure != nil && now-p.requested < failureLifetime
}

func (b *pathBucket) find(hash uint64) *workingPath {
	for i := range b.paths {
		if b.paths[i].hash == hash {
			return &b.paths[i]
		}
	}
	return nil
}

func (b *pathBucket) add(hash uint64, now time.Duration) {
	var oldest *workingPath
	for i := range b.paths {
		if p := &b.paths[i]; !p.isFailing(now) && (oldest == nil || p.hash == 0 || p.requested < oldest.requested) {
			oldest = p
		}
	}
	if oldest != nil {
		*oldest = workingPath{hash: hash, firstWorked: now, requested: now}
	}
}

func (c *pathCounters) observe(path string, status int, isUnanswered bool) {
	hash, now := maphash.String(pathSeed, path), uptime()
	bucket := &c.buckets[hash%pathBuckets]
	bucket.mu.Lock()
	defer bucket.mu.Unlock()
	p := bucket.find(hash)
	hasFailed := status >= http.StatusInternalServerError || isUnanswered
	isGood := !hasFailed && status < http.StatusBadRequest
	switch {
	case p == nil && hasFailed:
		c.unproven.Add(1)
		return
	case p == nil && isGood:
		bucket.add(hash, now)
		return
	case p == nil:
		return
	case hasFailed:
		if !p.isFailing(now) {
			shown := url.URL{Path: secretSegment.ReplaceAllString(path, "...")}
			p.failure = &failedPath{shown: fmt.Sprintf("%.*s", maxShownPath, shown.EscapedPath()), since: now}
		}
		// A start or a stop explains a 503, and clients also leave a stream that works.
		if status >= http.StatusInternalServerError && status != http.StatusServiceUnavailable {
			p.failure.errors++
		}
		c.last.Store(p.failure)
	default:
		if isGood && p.failure != nil {
			c.recoveries.Add(1)
		}
		p.failure = nil
	}
	p.requested = now
}

func (c *pathCounters) addTo(r *RouteStats) {
	r.Unproven = c.unproven.Load()
	if last := c.last.Load(); last != nil {
		now := uptime()
		r.FailedPath, r.PathFailed = last.shown, now-last.since
		for i := range c.buckets {
			r.FailingPages = c.buckets[i].appendFailing(r.FailingPages, now)
		}
	}
	r.Recoveries = c.recoveries.Load() // last, so that it counts each page that has left the list by working
}

func (b *pathBucket) appendFailing(pages []FailingPage, now time.Duration) []FailingPage {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.paths {
		if p.isFailing(now) {
			pages = append(pages, FailingPage{
				ID: p.hash + uint64(p.failure.since), Path: p.failure.shown, Errors: p.failure.errors,
				FirstWorked: now - p.firstWorked, FirstFailed: now - p.failure.since,
			})
		}
	}
	return pages
}

package render

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Cache keeps the rendered stacks of one source between loads. A stack is reused if its format and settings are the
// same, and each path that it read or probed has the same object hash in the new commit. A Cache is safe for
// concurrent use, and keeps only what the latest load used. The zero value is ready for use.
type Cache struct {
	mu         sync.Mutex
	entries    map[cacheKey]*cacheEntry
	dirs       map[string]*directory // of the latest load; replaced, never modified
	dirsFormat string                // the format that was discovered in them
	stats      CacheStats
}

// CacheStats counts the stacks of all loads that used a cache.
type CacheStats struct {
	Rendered int // stacks that were rendered
	Reused   int // stacks that were taken from the cache
}

type cacheKey struct{ format, dir, name, node string }

func (p *Plan) cacheKey() cacheKey { return cacheKey{p.format, p.Dir, p.Name, p.listing.Node} }

// cacheEntry is a rendering and what it depends on.
type cacheEntry struct {
	mu        sync.Mutex // held while rendering, so that concurrent loads share the result
	plan      Plan
	sharedKey string
	hashes    map[string]string // by path; empty for an absent path
	digests   checkout.Digests
	rendering *Rendering
}

// Stats returns the counts.
func (c *Cache) Stats() CacheStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stats
}

func (c *Cache) increment(counter *int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*counter++
}

// entry returns the entry of a plan, and creates it if needed.
func (c *Cache) entry(p *Plan) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[cacheKey]*cacheEntry{}
	}
	e := c.entries[p.cacheKey()]
	if e == nil {
		e = &cacheEntry{}
		c.entries[p.cacheKey()] = e
	}
	return e
}

// retain drops the entries that belong to none of the plans.
func (c *Cache) retain(plans []Plan) {
	if c == nil {
		return
	}
	keep := make(map[cacheKey]bool, len(plans))
	for i := range plans {
		keep[plans[i].cacheKey()] = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(k cacheKey, _ *cacheEntry) bool { return !keep[k] })
}

// directories returns what the latest load discovered in each directory, if it looked for the same format.
func (c *Cache) directories(format string) map[string]*directory {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dirsFormat != format {
		return nil
	}
	return c.dirs
}

func (c *Cache) setDirectories(format string, dirs map[string]*directory) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dirs, c.dirsFormat = dirs, format
}

func (l *Loader) canCache() bool { return l.opts.Cache != nil && l.opts.Hash != nil }

// tryReuse returns the cached rendering of a plan if it is current and available without waiting.
func (l *Loader) tryReuse(p *Plan) *Rendering {
	if !l.canCache() {
		return nil
	}
	c := l.opts.Cache
	e := c.entry(p)
	if !e.mu.TryLock() {
		return nil
	}
	defer e.mu.Unlock()
	if !l.isCurrent(e, p) {
		return nil
	}
	c.increment(&c.stats.Reused)
	return e.rendering
}

// renderCached renders a plan and caches the result, unless the cache has a current one.
func (l *Loader) renderCached(ctx context.Context, p *Plan) (*Rendering, error) {
	tree := l.tree.Fork()
	if !l.canCache() {
		return l.render(ctx, *p, tree)
	}
	c := l.opts.Cache
	e := c.entry(p)
	e.mu.Lock()
	defer e.mu.Unlock()
	if l.isCurrent(e, p) {
		c.increment(&c.stats.Reused)
		return e.rendering, nil
	}
	digests := tree.ReuseDigests(e.digests)
	r, err := l.render(ctx, *p, tree)
	if err != nil {
		return nil, err
	}
	c.increment(&c.stats.Rendered)
	e.plan = *p
	e.sharedKey = l.sharedKey
	e.hashes = tree.AccessedHashes()
	e.digests = digests
	e.rendering = r
	return r, nil
}

// isCurrent reports whether nothing that an entry depends on has changed.
func (l *Loader) isCurrent(e *cacheEntry, p *Plan) bool {
	if e.rendering == nil || e.sharedKey != l.sharedKey || !reflect.DeepEqual(&e.plan, p) {
		return false
	}
	for name, cached := range e.hashes {
		if current, _ := l.opts.Hash(name); current != cached {
			return false
		}
	}
	return !slices.ContainsFunc(e.rendering.conditions, func(holds func(*Loader) bool) bool { return !holds(l) })
}

// sharedSettingsKey identifies everything that reaches a reader besides its plan, its files and its conditions.
func (l *Loader) sharedSettingsKey() string {
	o := &l.opts
	return manifest.Hash([]any{
		l.scope(Plan{}).SharedInputs(), o.Vars, o.Profiles, o.Source, o.Limits, o.URLs, o.Branch,
		o.Values.AgeKeys, o.Values.OmitEncrypted, o.SkipDecryption,
	})
}

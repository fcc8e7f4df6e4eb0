package compose

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Cache remembers renderings between loads of commits of one source. A rendering is used again when each path that it read, or looked
// for in vain, has the same object hash in the new commit, and the settings for it are the same. It is safe for concurrent use, and keeps
// what the latest loads used.
type Cache struct {
	mu      sync.Mutex
	entries map[planKey]*cached
	dirs    map[string]*directory // of the latest load; replaced, never modified
	stats   CacheStats
}

type planKey struct{ dir, name string }

// CacheStats count what loads did since the cache was made.
type CacheStats struct {
	Rendered int // stacks that were rendered
	Reused   int // stacks that were taken from the cache
}

// Stats returns the counts.
func (c *Cache) Stats() CacheStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stats
}

// cached is a rendering with the hashes of what it depends on; the hash of what is absent is empty.
type cached struct {
	mu        sync.Mutex // held while it is rendered: who asks for the same meanwhile takes that
	plan      plan
	sharedKey string
	inputs    map[string]string
	result    *rendering
}

// cached renders a plan, or takes the rendering of an earlier load when nothing that it depends on changed.
func (l *loading) cached(ctx context.Context, p *plan) (*rendering, error) {
	c := l.opts.Cache
	if c == nil || l.opts.Hash == nil {
		return l.fresh(ctx, *p)
	}
	e := c.entry(planKey{p.dir, p.name})
	e.mu.Lock()
	defer e.mu.Unlock()
	if l.isCurrent(e, p) {
		c.count(func(s *CacheStats) { s.Reused++ })
		return e.result, nil
	}
	t := l.fork()
	r := l.render(ctx, *p, t)
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("render the stacks: %w", err)
	}
	inputs := make(map[string]string, len(t.noted))
	for name := range t.noted {
		inputs[name], _ = l.opts.Hash(name)
	}
	c.count(func(s *CacheStats) { s.Rendered++ })
	e.plan, e.sharedKey, e.inputs, e.result = *p, l.sharedKey, inputs, r
	return r, nil
}

func (c *Cache) entry(key planKey) *cached {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[planKey]*cached{}
	}
	e := c.entries[key]
	if e == nil {
		e = &cached{}
		c.entries[key] = e
	}
	return e
}

func (c *Cache) count(f func(*CacheStats)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(&c.stats)
}

func (l *loading) fresh(ctx context.Context, p plan) (*rendering, error) {
	r := l.render(ctx, p, l.fork())
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("render the stacks: %w", err)
	}
	return r, nil
}

// fork is the tree with an empty record of what was read.
func (l *loading) fork() *checkout {
	t := *l.tree
	t.noted, t.bytesRead = map[string]bool{}, 0
	t.contents, t.hashed = map[string]content{}, map[string]manifest.ListingEntry{}
	t.hidden, t.encrypted = map[string]bool{}, map[string]bool{}
	return &t
}

func (l *loading) unchanged(inputs map[string]string) bool {
	for name, was := range inputs {
		if is, _ := l.opts.Hash(name); is != was {
			return false
		}
	}
	return true
}

// reuse returns the cached rendering of a plan if it is current and available without waiting.
func (l *loading) reuse(p *plan) *rendering {
	c := l.opts.Cache
	if c == nil || l.opts.Hash == nil {
		return nil
	}
	e := c.entry(planKey{p.dir, p.name})
	if !e.mu.TryLock() {
		return nil
	}
	defer e.mu.Unlock()
	if !l.isCurrent(e, p) {
		return nil
	}
	c.count(func(s *CacheStats) { s.Reused++ })
	return e.result
}

func (l *loading) isCurrent(e *cached, p *plan) bool {
	if e.result == nil || e.sharedKey != l.sharedKey || !reflect.DeepEqual(&e.plan, p) {
		return false
	}
	fails := func(condition func(*loading) bool) bool { return !condition(l) }
	return l.unchanged(e.inputs) && !slices.ContainsFunc(e.result.conditions, fails)
}

// sharedSettingsKey identifies everything that reaches a rendering besides its plan and its files.
func (l *loading) sharedSettingsKey() string {
	s, o := l.settings, &l.opts
	pack, rebalance := l.placement()
	return manifest.Hash([]any{
		l.vars(stackEntry{}, nil), l.profiles(stackEntry{}), l.settingsPath(), pack, rebalance,
		s.Defaults, s.Windows, s.Policy, s.DataRoot,
		s.line("defaults", -1), s.line("policy", -1), s.line("dataRoot", -1),
		o.Vars, o.Cluster, o.Source, o.Limits, o.Values.AgeKeys, o.SkipDecryption, s.StrictVariables,
	})
}

// directories returns what the latest load found in each directory.
func (c *Cache) directories() map[string]*directory {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dirs
}

func (c *Cache) setDirectories(dirs map[string]*directory) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dirs = dirs
}

// forget drops what no plan of the latest load used.
func (c *Cache) forget(plans []plan) {
	if c == nil {
		return
	}
	keep := make(map[planKey]bool, len(plans))
	for i := range plans {
		keep[planKey{plans[i].dir, plans[i].name}] = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(k planKey, _ *cached) bool { return !keep[k] })
}

// sortedKeys lists the keys of a map in order.
func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

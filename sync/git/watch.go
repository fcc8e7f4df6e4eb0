package git

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
)

// Event is the result of a poll for one source.
type Event struct {
	Spec    Spec
	Tip     Tip   // what the ref points to; zero with Err
	Changed bool  // the tip is not the one that was delivered last (true for the first one)
	Err     error // of type *Error: the poll failed, and is retried with backoff
}

// WatchConfig configures a Watcher.
type WatchConfig struct {
	Interval time.Duration // between polls of one repository, with 10% jitter; 30 s if zero
	MaxWait  time.Duration // the longest wait after failures; 5 min if zero
	Limits   Limits        // Time and the sizes of what is read
	// Deliver receives each new tip and each failed poll, and after a Trigger also an unchanged tip. Each repository
	// calls it from its own goroutine, so one does not delay another. After an error, the same tip is delivered again
	// with backoff, and a new tip at once.
	Deliver func(context.Context, Event) error
	Logger  *slog.Logger // nil: silent
}

// Watcher polls the repositories of a set of sources once per interval, and early after a Trigger or when the refs of a
// local repository change. It polls more often after a new commit; see [Watcher.Expect]. Sources with the same URL and credentials share one poll. A failing repository is polled
// with backoff. A fault of one source, such as a missing branch, does not delay the others.
type Watcher struct {
	conf WatchConfig
	set  chan struct{} // wakes Run after Set

	mu     sync.Mutex
	groups map[string]*group // by Spec.pollKey
	specs  map[string][]Spec
	rounds map[string]round // by the server's address
}

// NewWatcher returns a Watcher without sources; nothing runs before Run.
func NewWatcher(c WatchConfig) *Watcher {
	if c.Interval <= 0 {
		c.Interval = 30 * time.Second
	}
	if c.MaxWait <= 0 {
		c.MaxWait = 5 * time.Minute
	}
	c.Limits = c.Limits.withDefaults()
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return &Watcher{
		conf: c, set: make(chan struct{}, 1), groups: map[string]*group{}, specs: map[string][]Spec{}, rounds: map[string]round{},
	}
}

// Set replaces the watched sources. A new or changed source is polled and delivered at once. It may be called before
// and during Run. It fails without effect if a Spec is invalid or two have the same name.
func (w *Watcher) Set(specs []Spec) error {
	next := map[string][]Spec{}
	names := map[string]bool{}
	for _, s := range specs {
		if err := s.Check(); err != nil {
			return err
		}
		if names[s.Name] {
			return fail(InvalidSource, "two sources have the name "+printable(s.Name, 100), "rename one")
		}
		names[s.Name] = true
		key := s.pollKey()
		next[key] = append(next[key], s)
	}
	w.mu.Lock()
	w.specs = next
	for key, g := range w.groups {
		g.setSpecs(next[key])
	}
	w.mu.Unlock()
	signal(w.set)
	return nil
}

// Trigger requests an early poll of the matching sources; nil matches all. It returns their number and does not wait.
// All triggers during one poll cause one more poll.
func (w *Watcher) Trigger(match func(Spec) bool) int {
	return w.eachGroup(match, func(g *group) { signal(g.early) })
}

// eachGroup visits the running groups that have a matching source, and returns the number of those sources.
func (w *Watcher) eachGroup(match func(Spec) bool, visit func(*group)) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for key, specs := range w.specs {
		g := w.groups[key]
		hit := 0
		for _, s := range specs {
			if match == nil || match(s) || g != nil && g.matchesNewURL(s, match) {
				hit++
			}
		}
		if hit > 0 && g != nil {
			visit(g)
		}
		n += hit
	}
	return n
}

// matchesNewURL reports whether a source matches by the URL that its server redirects to. The webhooks of a renamed
// repository name only that one.
func (g *group) matchesNewURL(s Spec, match func(Spec) bool) bool {
	g.mu.Lock()
	s.URL = g.movedTo
	g.mu.Unlock()
	return s.URL != "" && match(s)
}

// Run polls and delivers until ctx is done, and returns nil after all its goroutines have stopped.
func (w *Watcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	stops := map[string]context.CancelFunc{}
	for {
		w.mu.Lock()
		for key := range stops {
			if _, ok := w.specs[key]; !ok {
				stops[key]()
				delete(stops, key)
				delete(w.groups, key)
			}
		}
		for key, specs := range w.specs {
			if _, ok := stops[key]; ok {
				continue
			}
			g := &group{
				conf:      w.conf,
				watcher:   w,
				key:       key,
				paced:     make(chan struct{}, 1),
				specs:     specs,
				early:     make(chan struct{}, 1),
				changed:   make(chan struct{}, 1),
				updated:   map[string]bool{},
				delivered: map[string]delivery{},
			}
			gctx, stop := context.WithCancel(ctx)
			w.groups[key] = g
			stops[key] = stop
			wg.Go(func() { g.run(gctx) })
		}
		w.mu.Unlock()
		select {
		case <-ctx.Done():
			w.mu.Lock()
			for key, stop := range stops {
				stop()
				delete(w.groups, key)
			}
			w.mu.Unlock()
			wg.Wait()
			return nil
		case <-w.set:
		}
	}
}

// group is one repository and the sources that read it.
type group struct {
	conf    WatchConfig
	watcher *Watcher
	key     string        // see Spec.pollKey
	early   chan struct{} // a trigger
	paced   chan struct{} // the next poll may be due earlier
	changed chan struct{} // the set of sources changed

	mu       sync.Mutex
	specs    []Spec
	updated  map[string]bool // sources that were added or changed since the last poll
	activity activity
	movedTo  string // see advertisement.movedTo

	// Only run's goroutine uses these.
	delivered map[string]delivery // by source
	failures  int                 // consecutive failed polls
	isOwed    bool                // a trigger or a failed fetch has had no successful poll yet
	isDown    bool                // the last poll did not reach the server
}

// delivery is the last event that was delivered for a source.
type delivery struct {
	tip      Tip       // zero if there was none
	failures int       // consecutive failures to resolve or deliver this tip
	retryAt  time.Time // after a failure: until then, only a trigger repeats the event
	isOwed   bool      // the receiver did not reach the server, so a poll is due at retryAt
}

func (g *group) setSpecs(specs []Spec) {
	g.mu.Lock()
	for _, s := range specs {
		if !slices.Contains(g.specs, s) {
			g.updated[s.Name] = true
		}
	}
	g.specs = specs
	if len(g.updated) > 0 {
		signal(g.changed)
	}
	g.mu.Unlock()
}

func (g *group) current() []Spec {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.specs
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (g *group) run(ctx context.Context) {
	refs := g.watchRefs()
	defer func() { refs.close() }()
	// The first poll is immediate. Later ones have jitter, so that sources do not poll in lockstep.
	timer := time.NewTimer(0)
	defer timer.Stop()
	var lastPoll time.Time
	for {
		triggered := false
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-g.changed:
		case <-g.early:
			triggered = true
		case <-g.paced:
			if due := lastPoll.Add(g.pace()); g.failures == 0 {
				g.advance(timer, due)
			}
			continue
		case e := <-refs.events():
			if !refs.mayChangeRefs(e) {
				continue
			}
			if time.Since(lastPoll) < settleTime && !refs.settle(ctx) {
				return
			}
			if refs.isReplaced() {
				refs.close()
				refs = g.watchRefs()
			}
		case err := <-refs.errors():
			g.conf.Logger.Info("file notification failed; polling now", "error", err)
		}
		g.poll(ctx, triggered)
		if ctx.Err() != nil {
			return
		}
		lastPoll = time.Now()
		if refs == nil {
			refs = g.watchRefs() // the repository may have appeared
		}
		refs.refresh(g.current())
		wait := g.untilNextPoll()
		g.updateActivity(func(a *activity) { a.next = lastPoll.Add(wait) })
		timer.Reset(wait)
	}
}

// advance moves the next poll to an earlier time.
func (g *group) advance(timer *time.Timer, due time.Time) {
	g.updateActivity(func(a *activity) {
		if due.Before(a.next) {
			a.next = due
			timer.Reset(time.Until(due))
		}
	})
}

// interval returns the shortest interval of the group's sources.
func (g *group) interval() time.Duration {
	var d time.Duration
	for _, s := range g.current() {
		if own := cmp.Or(s.Interval, g.conf.Interval); d == 0 || own < d {
			d = own
		}
	}
	return cmp.Or(d, g.conf.Interval)
}

// untilNextPoll returns the wait after a poll.
func (g *group) untilNextPoll() time.Duration {
	wait := g.wait(g.failures)
	for _, last := range g.delivered {
		if last.isOwed {
			wait = min(wait, time.Until(last.retryAt))
		}
	}
	return wait
}

func (g *group) hasOwedDelivery() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(g.delivered)), func(d delivery) bool { return d.isOwed })
}

// wait returns the current pace, or the backoff after consecutive failures.
func (g *group) wait(failures int) time.Duration {
	interval := g.interval()
	switch {
	case failures == 0:
		interval = g.pace()
	case g.isOwed && g.isDown:
		interval = min(interval, retryInterval)
	case g.isOwed: // the long interval that suits a webhook must not delay its commit
		interval = min(interval, g.conf.Interval)
	}
	return g.backoff(interval, failures)
}

// retryInterval is the base of the backoff while a commit is waiting on a server that did not answer.
const retryInterval = 1500 * time.Millisecond

// backoff returns the interval doubled for each failure up to MaxWait, with 10% jitter.
func (g *group) backoff(interval time.Duration, failures int) time.Duration {
	d := interval
	for range min(failures, 30) {
		if d *= 2; d >= g.conf.MaxWait {
			d = max(g.conf.MaxWait, interval)
			break
		}
	}
	return d + time.Duration((rand.Float64()-0.5)*0.2*float64(d))
}

// poll lists the refs once and delivers an event for each source that has one.
func (g *group) poll(ctx context.Context, triggered bool) {
	g.mu.Lock()
	specs := g.specs
	maps.DeleteFunc(g.delivered, func(name string, _ delivery) bool {
		return g.updated[name] || !slices.ContainsFunc(specs, func(s Spec) bool { return s.Name == name })
	})
	clear(g.updated)
	isNotified := g.activity.isNotified
	g.activity.isNotified = false
	g.mu.Unlock()
	if len(specs) == 0 {
		return
	}
	pollCtx, cancel := context.WithTimeout(ctx, g.conf.Limits.Time)
	defer cancel()
	var a *advertisement
	loc, err := specs[0].location()
	if err == nil {
		a, err = lsRemote(pollCtx, specs[0], loc, g.conf.Limits)
	}
	if ctx.Err() != nil {
		return
	}
	g.isOwed = err != nil && (triggered || g.isOwed || g.hasOwedDelivery())
	g.isDown = isTransient(err)
	if err == nil {
		g.failures = 0
		g.mu.Lock()
		g.activity.refs = len(a.refs)
		g.movedTo = a.movedTo
		g.mu.Unlock()
	} else {
		g.failures++
	}
	if g.isDown {
		g.endQuickPolls()
	}
	recordCommit := sync.OnceFunc(func() { // several sources may follow one branch
		g.updateActivity(func(a *activity) { a.recordCommit(time.Now(), isNotified) })
	})
	for _, spec := range specs {
		if !slices.Contains(g.current(), spec) {
			continue // changed or removed during this poll; another poll follows
		}
		ev := Event{Spec: spec}
		ev.Err = err
		if err == nil {
			ev.Tip, ev.Err = a.tip(spec)
		}
		last := g.delivered[spec.Name]
		if isNewCommit := ev.Err == nil && last.tip != (Tip{}) && last.tip != ev.Tip; isNewCommit {
			g.conf.Logger.Debug("found a new commit", "source", spec.Name, "commit", ev.Tip.Commit)
			recordCommit()
		}
		if last.tip != ev.Tip {
			last = delivery{}
		}
		isDelivered := last.tip != Tip{} && last.failures == 0
		isBackingOff := time.Now().Before(last.retryAt)
		mustDeliver := err != nil || triggered
		if !mustDeliver && (isDelivered || isBackingOff) {
			continue
		}
		if ev.Err != nil {
			ev.Err = explain(pollCtx, "poll "+spec.String(), Unreachable, ev.Err, spec.secrets())
			g.conf.Logger.Warn("failed to poll source", "source", spec.Name, "error", ev.Err.Error(), "failures",
				max(g.failures, last.failures+1))
		}
		ev.Changed = ev.Err == nil && !isDelivered
		deliveryErr := g.conf.Deliver(ctx, ev)
		if err != nil {
			// Deliver the tip again after recovery, so that the receiver can clear the failure.
			delete(g.delivered, spec.Name)
			continue
		}
		now := delivery{tip: ev.Tip}
		switch {
		case isTransient(deliveryErr):
			now.failures = last.failures + 1
			now.retryAt = time.Now().Add(g.backoff(min(g.interval(), retryInterval), now.failures))
			now.isOwed = true
		case ev.Err != nil || deliveryErr != nil:
			now.failures = last.failures + 1
			// Polls are about one interval apart. Retry with the one nearest to the end of the backoff.
			now.retryAt = time.Now().Add(g.wait(now.failures) - g.interval()/2)
		}
		g.delivered[spec.Name] = now
	}
}

// refWatch watches the directories of a local repository's refs. Directories and not files: Git
// replaces a ref by renaming a new file over it, which a watch on the old file does not see.
type refWatch struct {
	w      *fsnotify.Watcher
	root   string // the source's path, whose parent is watched for a replacement
	gitdir string
	opened os.FileInfo // of gitdir
	seen   map[string]bool
}

// mayChangeRefs reports whether an event calls for a poll.
func (r *refWatch) mayChangeRefs(e fsnotify.Event) bool {
	if e.Name == r.root && e.Has(fsnotify.Create) {
		return true
	}
	isInside := strings.HasPrefix(e.Name+"/", r.gitdir+"/")
	isLock := strings.HasSuffix(e.Name, ".lock") // a ref is about to change; the lock is renamed when it has
	return isInside && !isLock
}

// isReplaced reports whether another repository has taken the path. The watches have then moved with the old one.
func (r *refWatch) isReplaced() bool {
	now, err := os.Stat(r.gitdir)
	return err == nil && !os.SameFile(now, r.opened)
}

// watchRefs returns nil for a remote repository, or when watching is not possible; polling continues.
func (g *group) watchRefs() *refWatch {
	specs := g.current()
	if len(specs) == 0 {
		return nil
	}
	loc, err := specs[0].location()
	if err != nil || loc.scheme != schemeLocal {
		return nil
	}
	root := filepath.Clean(loc.path)
	dir, err := gitDir(root)
	if err != nil {
		return nil // may appear later; polling finds it
	}
	opened, err := os.Stat(dir)
	if err != nil {
		return nil
	}
	w, err := fsnotify.NewWatcher()
	if err != nil {
		g.conf.Logger.Info("file notification is unavailable; using polling only", "source", specs[0].Name, "error",
			err)
		return nil
	}
	_ = w.Add(filepath.Dir(root)) // without it, polling finds a replacement
	r := &refWatch{w: w, root: root, gitdir: dir, opened: opened, seen: map[string]bool{}}
	r.refresh(specs)
	return r
}

// refresh adds the directories of the followed refs that exist. Git creates and removes them with their
// refs.
func (r *refWatch) refresh(specs []Spec) {
	if r == nil {
		return
	}
	var refs []string
	for _, s := range specs {
		if name := s.refName(); name != "" {
			refs = append(refs, name)
		}
	}
	if head, err := os.ReadFile(filepath.Join(r.gitdir, "HEAD")); err == nil {
		if name, ok := strings.CutPrefix(strings.TrimSpace(string(head)), "ref: "); ok && badRefName(name) == "" {
			refs = append(refs, name)
		}
	}
	now := map[string]bool{}
	for _, dir := range refDirs(r.gitdir, refs) {
		if st, err := os.Lstat(dir); err == nil && st.IsDir() {
			now[dir] = true
			if !r.seen[dir] && r.w.Add(dir) != nil {
				delete(now, dir) // out of watches; polling finds the change
			}
		}
	}
	r.seen = now
}

func (r *refWatch) events() <-chan fsnotify.Event {
	if r == nil {
		return nil
	}
	return r.w.Events
}

// settleTime is how long a repository must be quiet between two polls that file events cause. The first change is
// polled at once, because Git renames a ref into place only after its objects are stored.
const settleTime = 50 * time.Millisecond

// settle discards a burst of events, as from a push of many refs. It returns false if ctx is done.
func (r *refWatch) settle(ctx context.Context) bool {
	quiet := time.NewTimer(settleTime)
	defer quiet.Stop()
	for n := 0; n < 1000; n++ {
		select {
		case <-ctx.Done():
			return false
		case <-quiet.C:
			return true
		case _, ok := <-r.w.Events:
			if !ok {
				return true
			}
		case err := <-r.w.Errors:
			if errors.Is(err, fsnotify.ErrEventOverflow) {
				return true
			}
		}
	}
	return true
}

func (r *refWatch) errors() <-chan error {
	if r == nil {
		return nil
	}
	return r.w.Errors
}

func (r *refWatch) close() {
	if r != nil {
		_ = r.w.Close()
	}
}

// Package sources connects Git repositories to a cluster node.
//
// [Sources] polls the repositories, reports new revisions, and loads one by fetching it and rendering its Compose
// files or policy. A [Webhook] triggers an early poll, on the leader if it runs on another node.
package sources

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// Defaults of a Config.
const (
	DefaultMaxFileSize = render.DefaultMountedFileSize
	DefaultMaxRepoSize = 2 << 30
	DefaultTimeout     = 10 * time.Minute
)

// Config configures Sources. Zero limits take the defaults.
type Config struct {
	Dir         string        // holds the fetched objects and work trees
	Cluster     string        // selects an entry under clusters: in gitops.yaml
	hostCluster *string       // the cluster's own name, if Cluster is that of previews
	MaxFileSize int64         // bytes of one mounted file
	MaxRepoSize int64         // bytes of one fetch, and of the files of one commit; at least twice MaxFileSize
	Timeout     time.Duration // for one Git operation
	Log         *slog.Logger
	Downloads   render.Fetcher // of charts and remote bases; may be nil
}

// Sources implements [admission.Sources] with Git and Compose.
type Sources struct {
	config  Config
	store   *git.Store
	watcher *git.Watcher

	expected sync.Map     // by source, the time of the last call of Expect
	loading  sync.RWMutex // held for writing while work trees are removed

	mu      sync.Mutex
	trees   []string           // names of the work trees of the followed sources
	tips    map[string]git.Tip // the latest of each source; a revision lacks its tag object
	tip     func(context.Context, admission.Tip) error
	caches  map[string]*render.Cache // by source
	invalid map[string]error         // why a source is not followed
	news    chan struct{}            // signals a change of invalid

	origins map[string]map[string]stackOrigins // by source and stack; guarded by mu
	files   map[string]map[string]stackFiles   // likewise

	repositories []git.Spec // of all sources, even invalid ones; guarded by mu
	hasUnused    bool       // a repository has lost its last source; guarded by mu
}

// Open opens or creates the store in c.Dir. Nothing is polled before Run.
func Open(c Config) (*Sources, error) {
	c.MaxFileSize = cmp.Or(c.MaxFileSize, DefaultMaxFileSize)
	size := max(cmp.Or(c.MaxRepoSize, DefaultMaxRepoSize), 2*c.MaxFileSize)
	// Objects are streamed, so one that is too large to mount does not have to fail the fetch.
	limits := git.Limits{File: c.MaxFileSize, Object: size, Pack: size, Tree: size, Time: cmp.Or(c.Timeout, DefaultTimeout)}
	store, err := git.Open(c.Dir, limits)
	if err != nil {
		return nil, err
	}
	s := &Sources{
		config: c,
		store:  store,
		caches: map[string]*render.Cache{},
		tips:   map[string]git.Tip{},
		news:   make(chan struct{}, 1),
	}
	s.watcher = git.NewWatcher(git.WatchConfig{Deliver: s.delivered, Limits: limits, Logger: c.Log})
	return s, nil
}

// Close releases the store.
func (s *Sources) Close() error { return s.store.Close() }

// Validate checks the settings of a source without using the disk or the network.
func Validate(src admission.Source) error { return spec(src).Check() }

func spec(src admission.Source) git.Spec {
	return git.Spec{
		Name: src.Name, URL: src.URL, Branch: src.Branch, Tag: src.Tag, TagRange: src.TagRange, Path: src.Path,
		Interval: time.Duration(src.Interval), PlainHTTP: src.PlainHTTP,
		Auth: git.Auth{
			Username: src.Credentials.Username, Token: src.Credentials.Token, CA: src.Credentials.CA,
			PrivateKey: src.Credentials.PrivateKey, Passphrase: src.Credentials.Passphrase, KnownHosts: src.Known,
			Issuer: tokenIssuer(src),
		},
		Verify: git.Verify{Mode: git.Mode(src.Verify), AllowedSigners: src.Signers, Keyring: src.Signers},
	}
}

// fetchedSpec selects the fetched copy of a repository. It is for reads that use no network, so any URL will do.
func fetchedSpec(src state.Source) git.Spec {
	return git.Spec{Name: src.Name, URL: src.URL, PlainHTTP: true}
}

// Run implements admission.Sources.
func (s *Sources) Run(ctx context.Context, tip func(context.Context, admission.Tip) error) error {
	s.mu.Lock()
	s.tip = tip
	s.mu.Unlock()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.watcher.Run(ctx) })
	g.Go(func() error { return s.reportInvalid(ctx) })
	return g.Wait()
}

func (s *Sources) delivered(ctx context.Context, e git.Event) error {
	s.mu.Lock()
	tip := s.tip
	s.tips[e.Spec.Name] = e.Tip
	s.mu.Unlock()
	if at, ok := s.expected.LoadAndDelete(e.Spec.Name); ok && e.Err == nil && time.Since(at.(time.Time)) < time.Minute {
		s.watcher.Expect(named(e.Spec.Name))
	}
	return tip(ctx, admission.Tip{Source: e.Spec.Name, Revision: revision(e.Tip), Err: adviseRenewal(e.Spec, e.Err)})
}

func revision(t git.Tip) manifest.Revision { return manifest.Revision{Ref: t.Ref, Commit: t.Commit} }

// Check implements admission.Sources.
func (s *Sources) Check(src admission.Source) error { return spec(src).CheckHere() }

// Follow implements admission.Sources. An invalid source is reported as failing and does not affect the others.
func (s *Sources) Follow(list []admission.Source) error {
	var trees []string
	var specs []git.Spec
	invalid := map[string]error{}
	for _, src := range list {
		sp := spec(src)
		if err := sp.Check(); err != nil {
			invalid[src.Name] = err
			continue
		}
		specs = append(specs, sp)
		trees = append(trees, src.Name, previewTree(src.Name))
	}
	s.mu.Lock()
	s.invalid, s.trees = invalid, trees
	s.setRepositories(list)
	s.mu.Unlock()
	select {
	case s.news <- struct{}{}:
	default:
	}
	return s.watcher.Set(specs)
}

// reportInvalid reports the invalid sources until ctx ends. A failed report is repeated by the next leader.
func (s *Sources) reportInvalid(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.news:
		}
		s.mu.Lock()
		invalid, tip := s.invalid, s.tip
		s.mu.Unlock()
		for _, name := range slices.Sorted(maps.Keys(invalid)) {
			_ = tip(ctx, admission.Tip{Source: name, Err: invalid[name]}) // the callback logs its errors
		}
	}
}

// Trigger implements admission.Sources.
func (s *Sources) Trigger(source string) {
	s.watcher.Trigger(func(sp git.Spec) bool { return source == "" || sp.Name == source })
}

func named(source string) func(git.Spec) bool {
	return func(sp git.Spec) bool { return sp.Name == source }
}

// Expect polls a source quickly for a while. For one that was just added, that starts with its first poll.
func (s *Sources) Expect(source string) {
	s.expected.Store(source, time.Now())
	s.watcher.Expect(named(source))
}

// Resume lets the next request of a source pass during Retry-After, on a new connection.
func (s *Sources) Resume(source string) { s.watcher.Resume(named(source)) }

// Notify passes on a webhook.
func (s *Sources) Notify(source string) { s.watcher.Notify(named(source)) }

// NextPolls returns when each source is polled next.
func (s *Sources) NextPolls() map[string]time.Time { return s.watcher.NextPolls() }

// Newest implements admission.Sources.
func (s *Sources) Newest(ctx context.Context, src admission.Source) (manifest.Revision, error) {
	tip, err := s.store.Resolve(ctx, spec(src))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tips[src.Name] = tip
	return revision(tip), adviseRenewal(spec(src), err)
}

// Tidy implements admission.Sources. It removes the work trees of sources that are no longer followed, and the checkouts
// of earlier versions. It does nothing during a Load, because the leader waits for it.
func (s *Sources) Tidy() error {
	if !s.loading.TryLock() {
		return nil
	}
	defer s.loading.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	pruneErr := s.store.PruneWorktrees(context.Background(), s.trees)
	forgetErr := s.forgetUnused()
	return errors.Join(pruneErr, forgetErr)
}

// Relation implements admission.Sources.
func (s *Sources) Relation(ctx context.Context, src admission.Source, earlier, commit string) (accept.Relation, error) {
	r, err := s.store.Relation(ctx, spec(src), earlier, commit)
	if err != nil {
		return "", err
	}
	switch r {
	case git.Same:
		return accept.RelationSame, nil
	case git.Forward:
		return accept.RelationForward, nil
	case git.Diverged:
		return accept.RelationDiverged, nil
	case git.Rewind:
		return accept.RelationRewind, nil
	}
	return accept.RelationUnknown, nil
}

// Test implements admission.Sources.
func (s *Sources) Test(ctx context.Context, src admission.Source) (api.SourceReport, error) {
	out := api.SourceReport{Source: src.Name}
	for _, st := range s.store.Test(ctx, spec(src)).Steps {
		out.Steps = append(out.Steps, api.SourceStep{Name: st.Name, OK: st.OK, Detail: st.Detail})
	}
	return out, nil
}

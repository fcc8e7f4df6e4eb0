// Package transfer copies repository files and images between nodes.
//
// A majority of the voters stores a file before any log entry refers to it, and every server
// eventually holds the files of all retained releases, so the cluster survives the loss of Git. A
// worker fetches only what its tasks mount. Images are copied on demand, when a node cannot pull
// one that a peer has.
package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
)

// Voters reports the Raft configuration.
type Voters interface {
	// Voters returns the node IDs of the leader, if known, and of all voters.
	Voters() (leader string, voters []string)
}

// Config holds the dependencies of [Files] and [Images].
type Config struct {
	ID          string
	Peers       peer.Set
	Raft        Voters
	Blobs       *blob.Store
	LocalImages runtime.Images
	Images      ImageShare // nil disables image transfers
	Logger      *slog.Logger
}

// Files replicates repository files. It is safe for concurrent use.
type Files struct {
	control.State
	cfg     Config
	granted atomic.Pointer[grant]
}

// NewFiles returns the file replicator of a node.
func NewFiles(s control.State, cfg Config) *Files { return &Files{State: s, cfg: cfg} }

// fetchRetryInterval is the delay before missing files are requested again.
const fetchRetryInterval = 5 * time.Second

// replicateTimeout is how long a majority may take to store the files of a revision.
const replicateTimeout = 2 * time.Minute

// blobGrace protects the files of a revision that is about to be proposed from garbage collection.
const blobGrace = time.Hour

// Run is the controller that fetches the files of retained releases on servers and deletes
// unreferenced files on all nodes.
func (f *Files) Run(ctx context.Context, _ control.State) error {
	var collecting sync.WaitGroup
	defer collecting.Wait()
	collecting.Go(func() {
		periodic.Work{Name: "file-collection", Interval: control.GCInterval, Delay: control.GCInterval}.Do(ctx, f.collect)
	})
	var seen uint64
	work := periodic.Work{Name: "file-replication", Log: f, WakesOn: periodic.AnyChange}
	return work.Run(ctx, func(ctx context.Context, view *state.View) (time.Duration, error) {
		self, _ := view.Nodes.Get(f.cfg.ID)
		hasPeers := !f.cfg.Peers.IsStandalone() && view.Nodes.Len() > 1
		if !hasPeers || self.Value.Role == state.RoleWorker || !control.TablesChanged(view, seen, "specs") {
			return 0, nil
		}
		if err := f.FetchSpecs(ctx, view, seen); err != nil && ctx.Err() == nil {
			f.cfg.Logger.Warn("failed to fetch repository files", "err", err)
			return fetchRetryInterval, nil
		}
		seen = view.Index
		return 0, nil
	})
}

func (f *Files) collect(*state.View) {
	if removed, err := f.cfg.Blobs.GC(f.Expand(gc.Blobs(f.View())), blobGrace); err != nil {
		f.cfg.Logger.Warn("failed to remove unused repository files", "err", err)
	} else if removed > 0 {
		f.cfg.Logger.Debug("removed unused repository files", "count", removed)
	}
}

// FetchSpecs fetches the files of the specs added after an index, or of all specs if it is 0.
func (f *Files) FetchSpecs(ctx context.Context, v *state.View, after uint64) error {
	var want []string
	if keys, whole := v.Since(after, "specs"); whole && after > 0 {
		for _, key := range keys {
			e, _ := v.Specs.Get(key) // a deleted spec has no files
			want = append(want, gc.BlobsOf(&e.Value.Service)...)
		}
	} else {
		want = gc.Blobs(v)
	}
	return f.Keep(ctx, want)
}

// Keep fetches files and the contents of the directories among them. See [api.Peers].
func (f *Files) Keep(ctx context.Context, digests []string) error {
	if from := api.CallerOf(ctx).Node; from != "" {
		if e, ok := f.View().Nodes.Get(from); !ok || e.Value.Role == state.RoleWorker {
			// Each unknown digest costs a request to every server.
			return api.Deniedf("", "node %s is not a server and may not request file replication", from)
		}
	}
	err := f.fetchAll(ctx, digests)
	expandedErr := f.fetchAll(ctx, slices.Sorted(maps.Keys(f.Expand(digests))))
	return errors.Join(err, expandedErr)
}

// Replicate returns once a majority of the voters has the given local files.
func (f *Files) Replicate(ctx context.Context, digests []string) error {
	_, voters := f.cfg.Raft.Voters()
	missing := len(voters)/2 + 1
	if slices.Contains(voters, f.cfg.ID) {
		missing--
	}
	if missing <= 0 || len(digests) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, replicateTimeout)
	defer cancel() // slower servers fetch the files once the log refers to them
	results := make(chan error, len(voters))
	asked := 0
	for _, id := range voters {
		if id == f.cfg.ID {
			continue
		}
		c, err := f.cfg.Peers.Client(id)
		asked++
		if err != nil {
			results <- err
			continue
		}
		go func() { results <- c.Keep(ctx, digests) }()
	}
	var errs []error
	for range asked {
		if err := <-results; err != nil {
			errs = append(errs, err)
		} else if missing--; missing == 0 {
			return nil
		}
	}
	return api.NoQuorumf("store repository files on a majority of the %d servers: %v", len(voters),
		errors.Join(errs...))
}

// Expand returns the digests together with those of the files in the directories among them.
func (f *Files) Expand(digests []string) map[string]bool {
	keep := map[string]bool{}
	for _, digest := range digests {
		keep[digest] = true
		entries, err := f.cfg.Blobs.ReadListing(digest)
		if err != nil {
			continue // a file, not a directory
		}
		for _, e := range entries {
			if e.Link == "" {
				keep[e.Digest] = true
			}
		}
	}
	return keep
}

// Blob opens a local file for a peer. See [api.Peers].
func (f *Files) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	if err := f.authorizeBlob(ctx, digest); err != nil {
		return nil, err
	}
	r, err := f.cfg.Blobs.Open(digest)
	if errors.Is(err, blob.ErrMissing) {
		return nil, fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}
	return r, err
}

// Materialise fetches a file or directory if necessary and returns a path that can be mounted.
func (f *Files) Materialise(ctx context.Context, digest string, dir, exec bool) (string, error) {
	return f.MaterialiseFor(ctx, "", digest, dir, exec)
}

// MaterialiseFor is Materialise for one stack, which shares the result with no other.
func (f *Files) MaterialiseFor(ctx context.Context, stack, digest string, dir, exec bool) (string, error) {
	if dir {
		if path, err := f.cfg.Blobs.MaterialiseFor(stack, digest, dir, exec); err == nil { // it needs only the files that changed
			return path, nil
		}
	}
	if err := f.fetchMount(ctx, digest, dir); err != nil {
		return "", err
	}
	return f.cfg.Blobs.MaterialiseFor(stack, digest, dir, exec)
}

// fetchMount fetches a file, or a directory listing and all files in it.
func (f *Files) fetchMount(ctx context.Context, digest string, dir bool) error {
	want := []string{digest}
	if err := f.fetchAll(ctx, want); err != nil || !dir {
		return err
	}
	entries, err := f.cfg.Blobs.ReadListing(digest)
	if err != nil {
		return err
	}
	want = want[:0]
	for _, e := range entries {
		if e.Digest != "" {
			want = append(want, e.Digest)
		}
	}
	return f.fetchAll(ctx, want)
}

// parallelFetches is how many files are fetched at once. A disk syncs several in the time of one.
const parallelFetches = 8

// fetchAll returns the first error, but one missing file does not stop the others.
func (f *Files) fetchAll(ctx context.Context, digests []string) error {
	var stalled sync.Map
	var group errgroup.Group
	group.SetLimit(parallelFetches)
	for _, digest := range f.cfg.Blobs.Missing(digests) {
		group.Go(func() error {
			if err := f.fetchOne(ctx, digest, &stalled); err != nil {
				return fmt.Errorf("fetch repository file %s: %w", digest, err)
			}
			return nil
		})
	}
	return group.Wait()
}

// fetchOne tries the leader first, then the other servers. It skips and extends the set of stalled
// nodes.
func (f *Files) fetchOne(ctx context.Context, digest string, stalled *sync.Map) error {
	if f.cfg.Peers.IsStandalone() {
		return nil // opening the file reports that it is missing
	}
	leader, _ := f.cfg.Raft.Voters()
	from := []string{leader}
	var gone []string
	for id, e := range f.View().Nodes.All() {
		switch {
		case id == leader || e.Value.Role == state.RoleWorker:
		case e.Value.Gone != nil: // try these last
			gone = append(gone, id)
		default:
			from = append(from, id)
		}
	}
	var errs []error
	for _, id := range append(from, gone...) {
		if id == "" || id == f.cfg.ID {
			continue
		}
		if _, isStalled := stalled.Load(id); isStalled {
			errs = append(errs, peer.ErrStalled)
			continue
		}
		c, err := f.cfg.Peers.Client(id)
		if err == nil {
			var r io.ReadCloser
			if r, err = peer.OpenStream(ctx, func(ctx context.Context) (io.ReadCloser, error) {
				return c.Blob(ctx, digest)
			}); err == nil {
				err = errors.Join(f.cfg.Blobs.PutAs(digest, r), r.Close())
			}
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, peer.ErrStalled) {
			stalled.Store(id, true)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

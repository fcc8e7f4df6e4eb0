package cluster_test

import (
	"context"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/backup"
	"github.com/gitopsd/gitopsd/cluster/blob"
	"github.com/gitopsd/gitopsd/cluster/gossip"
	"github.com/gitopsd/gitopsd/cluster/seal"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/trust"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func is[T any](T) {}

func isComparable[T comparable]() {}

// These released types are aliases of internal ones, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _() {
	is[string](new(cluster.Credentials).Username)
	is[string](new(cluster.Credentials).Token)
	is[string](new(cluster.Credentials).PrivateKey)
	is[string](new(cluster.Credentials).Passphrase)
	is[string](new(cluster.Credentials).CA)
	isComparable[cluster.Credentials]()

	is[state.Node](new(cluster.Facts).Node)
	is[[]netip.Prefix](new(cluster.Facts).Taken)
	is[string](new(cluster.Facts).Overlay)

	type releasedImageShare interface {
		Content(ctx context.Context, digest string) (piece io.ReadCloser, size int64, err error)
		Take(ctx context.Context, ref string, digest string, platform string, open func(ctx context.Context, digest string) (io.ReadCloser, int64, error)) (worker.Image, error)
	}
	is[releasedImageShare](cluster.ImageShare(nil))
	is[cluster.ImageShare](releasedImageShare(nil))

	is[func() (net.Conn, error)](new(cluster.Link).Accept)
	is[func(id string, address string, timeout time.Duration) (net.Conn, error)](new(cluster.Link).Dial)
	is[func() error](new(cluster.Link).Close)
	is[func() net.Addr](new(cluster.Link).Addr)

	is[*manifest.Bundle](new(cluster.Loaded).Bundle)
	is[policy.Source](new(cluster.Loaded).Policy)
	is[*state.Reason](new(cluster.Loaded).Unsigned)
	is[func(ref manifest.BlobRef) ([]byte, error)](new(cluster.Loaded).Read)

	is[*trust.Identity](new(cluster.Member).Identity)
	is[string](new(cluster.Member).IdentityFile)
	is[uint64](new(cluster.Member).Incarnation)
	is[string](new(cluster.Member).Bind)
	is[string](new(cluster.Member).GossipBind)
	is[*cluster.Link](new(cluster.Member).Link)
	is[string](new(cluster.Member).Server)
	is[func(pool []netip.Prefix, taken []netip.Prefix) (netip.Prefix, error)](new(cluster.Member).PickBlock)
	is[func(ctx context.Context) (string, error)](new(cluster.Member).NewOverlayKey)
	is[func(ctx context.Context, network string, address string) (net.Listener, error)](new(cluster.Member).Listen)
	is[func(ctx context.Context, network string, address string) (net.Conn, error)](new(cluster.Member).Dial)
	is[gossip.Transport](new(cluster.Member).Transport)

	is[string](new(cluster.MissingFile).Stack)
	is[string](new(cluster.MissingFile).Service)
	is[string](new(cluster.MissingFile).Path)
	is[string](new(cluster.MissingFile).Digest)
	is[func() string](new(cluster.MissingFile).String)
	isComparable[cluster.MissingFile]()

	is[backup.Header](new(cluster.Restored).Backup)
	is[string](new(cluster.Restored).Cluster)
	is[int](new(cluster.Restored).Stacks)
	is[int](new(cluster.Restored).Sources)
	is[int](new(cluster.Restored).Secrets)
	is[int](new(cluster.Restored).Data)
	is[[]string](new(cluster.Restored).Nodes)
	is[[]cluster.MissingFile](new(cluster.Restored).Missing)

	is[*seal.Key](new(cluster.Restoring).Person)
	is[store.Options](new(cluster.Restoring).Log)
	is[*blob.Store](new(cluster.Restoring).Blobs)
	is[*seal.Key](new(cluster.Restoring).Key)
	is[string](new(cluster.Restoring).Cluster)
	is[time.Time](new(cluster.Restoring).Now)

	is[state.Source](new(cluster.Source).Source)
	is[cluster.Credentials](new(cluster.Source).Credentials)

	type releasedSources interface {
		Check(src cluster.Source) error
		Follow(sources []cluster.Source) error
		Load(ctx context.Context, src cluster.Source, rev manifest.Revision) (*cluster.Loaded, error)
		Newest(ctx context.Context, src cluster.Source) (manifest.Revision, error)
		Relation(ctx context.Context, src cluster.Source, earlier string, commit string) (reconcile.Relation, error)
		Run(ctx context.Context, tip func(context.Context, cluster.Tip) error) error
		Test(ctx context.Context, src cluster.Source) (api.SourceReport, error)
		Tidy() error
		Trigger(source string)
	}
	is[releasedSources](cluster.Sources(nil))
	is[cluster.Sources](releasedSources(nil))

	is[string](new(cluster.Survey).Cluster)
	is[string](new(cluster.Survey).Node)
	is[[]string](new(cluster.Survey).Lost)
	is[[]string](new(cluster.Survey).Workers)
	is[time.Time](new(cluster.Survey).At)
	is[uint64](new(cluster.Survey).Uncertain)
	is[[]cluster.MissingFile](new(cluster.Survey).Missing)

	is[string](new(cluster.Tip).Source)
	is[manifest.Revision](new(cluster.Tip).Revision)
	is[error](new(cluster.Tip).Err)
	isComparable[cluster.Tip]()

	is[func(address string) *cluster.Link](cluster.NewLink)
	is[func(log *store.Survivor, node string, blobs *blob.Store) (cluster.Survey, error)](cluster.NewSurvey)
	is[func(r io.Reader, to cluster.Restoring) (cluster.Restored, error)](cluster.Restore)
	is[func(s api.SourceSpec) cluster.Source](cluster.SourceOf)
}

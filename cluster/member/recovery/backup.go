package recovery

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/control/transfer"
	"github.com/gitopsd/gitopsd/cluster/member/statearchive"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Config holds the dependencies of a [Service].
type Config struct {
	ID      string
	Version string
	Key     *seal.Key
	Blobs   *blob.Store
	Files   *transfer.Files
	Secrets *sealedvalues.Store
	// Dial opens a connection to the [Service.ServeReplica] of a node.
	Dial func(ctx context.Context, id, address string) (net.Conn, error)
	// ResolveTip returns the latest commit of a source.
	ResolveTip func(context.Context, state.Source) (manifest.Revision, error)
	// Checkpoint takes a Raft snapshot.
	Checkpoint func() error
	// Consistent waits until the local view has all committed entries.
	Consistent func(context.Context) error
	Logger     *slog.Logger
}

// Service is the part of backup and restore that runs in a live agent.
type Service struct {
	control.State
	cfg Config
}

// New returns the recovery service of a node.
func New(s control.State, cfg Config) *Service { return &Service{State: s, cfg: cfg} }

// Backup prepares a backup of the current state, after recording an audit event. It works only on
// servers, because it must open every secret.
func (s *Service) Backup(ctx context.Context, req api.BackupRequest) (api.Backup, error) {
	var no api.Backup
	if err := seal.CheckRecipient(req.To); err != nil {
		return no, api.Invalidf("%v", err)
	}
	if e, _ := s.View().Nodes.Get(s.cfg.ID); e.Value.Role == state.RoleWorker {
		return no, api.Conflictf("%s is a worker and lacks the cluster keys; run the backup on a server: %s",
			e.Value.Name, strings.Join(serverNames(s.View()), ", "))
	}
	if err := s.cfg.Consistent(ctx); err != nil {
		return no, err
	}
	event := state.Event{
		Time:   s.Now().Wall.UTC(),
		Kind:   "backup",
		Actor:  req.Actor,
		From:   req.From,
		Reason: state.Reason{ID: control.ReasonByOperator, Message: "backup created for recipient " + req.To},
	}
	_, err := s.Propose(ctx, state.Command{
		Request: "op/" + req.ID,
		Actor:   req.Actor,
		Items:   []state.Item{{state.Set(state.EventKey(s.Now().Log, 0), event)}},
	})
	if err != nil {
		return no, err
	}
	view := s.View()
	snapshot, err := statearchive.SealTo(view, s.cfg.Key, s.cfg.ID, req.To)
	if err != nil {
		return no, err
	}
	want := gc.Blobs(view)
	if err := s.cfg.Files.FetchSpecs(ctx, view, 0); err != nil {
		s.cfg.Logger.Warn("backup is incomplete: failed to fetch some repository files", "err", err)
	}
	digests := slices.DeleteFunc(slices.Sorted(maps.Keys(s.cfg.Files.Expand(want))), func(d string) bool {
		return !blob.Valid(d)
	})
	missing := s.cfg.Blobs.Missing(digests)
	digests = slices.DeleteFunc(digests, func(d string) bool { return slices.Contains(missing, d) })
	c, _ := view.Clusters.Get("cluster")
	self, _ := view.Nodes.Get(s.cfg.ID)
	h := statearchive.Header{
		Version: s.cfg.Version,
		Made:    s.Now().Wall.UTC(),
		Cluster: c.Value.ID,
		Node:    self.Value.Name,
		Index:   view.Index,
	}
	return api.Backup{Missing: len(missing), Write: func(w io.Writer) error {
		return statearchive.WriteFrom(w, req.To, h, snapshot, digests, s.cfg.Blobs.Open)
	}}, nil
}

// serverNames returns the sorted names of all servers.
func serverNames(v *state.View) []string {
	var out []string
	for _, e := range v.Nodes.All() {
		if e.Value.Role != state.RoleWorker {
			out = append(out, e.Value.Name)
		}
	}
	slices.Sort(out)
	return out
}

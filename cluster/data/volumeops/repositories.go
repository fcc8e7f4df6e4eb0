package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/cmdline"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// secretPrefix names the sealed credentials. Workers request them from the leader when needed.
	secretPrefix       = ".backup/"
	credentialsTimeout = 30 * time.Second
	listTimeout        = 3 * time.Minute
	lockWait           = 10 * time.Minute
	// These two, and the 3 seconds that restic gets to exit, end a stop within 30 seconds without progress.
	stoppedLockWait   = 8 * time.Second
	stoppedStallLimit = 15 * time.Second
)

func (s *service) addRepository(ctx context.Context, r feature.Request, in api.RepositorySpec) (api.Result, error) {
	if in.StateRecipient != "" {
		if err := seal.CheckRecipient(in.StateRecipient); err != nil {
			return api.Result{}, api.Invalidf("%v", err)
		}
	}
	var changes state.Item
	if e, _ := workflow.AbsentSnapshots.Get(s.View(), in.Name); len(in.AbsentSnapshots) > 0 {
		changes = append(changes, workflow.AbsentSnapshots.Set(in.Name, in.AbsentSnapshots))
	} else if e.Version > 0 {
		changes = append(changes, workflow.AbsentSnapshots.Delete(in.Name, e.Version))
	}
	changes = append(changes, forgetSurveys(s.View(), in.Repository)...)
	changes = append(changes, recordStateChoice(s.View(), in)...)
	old, exists := volumes.Repositories.Get(s.View(), in.Name)
	if !in.NoState {
		in.StateRecipient = cmp.Or(in.StateRecipient, old.Value.StateRecipient)
	}
	in.AbsentSnapshots, in.NoState = nil, false
	sealed, err := s.Secrets.SealJSON(secretPrefix+in.Name, in)
	if err != nil {
		return api.Result{}, err
	}
	message := "saved repository " + in.Name + "; keep its password outside the cluster"
	if old.Value.StateRecipient != "" && in.StateRecipient == "" {
		message += "; the cluster state is no longer backed up there"
	}
	before, _ := s.commandLine(old.Value) // unreadable credentials must stay replaceable
	result, err := r.Commit(ctx, message,
		append(changes, volumes.Repositories.Set(in.Name, in.Repository), state.Set(secretPrefix+in.Name, sealed))...)
	if err != nil || !exists {
		return result, err
	}
	return cmdline.WarnOfDropped(result, before, cmdline.RepositoryAdd(in)), nil
}

// commandLine returns the command that saves a repository. If this node cannot read the stored credentials, it lacks
// their flags.
func (s *service) commandLine(repo api.Repository) (command cmdline.Command, isComplete bool) {
	var spec api.RepositorySpec
	isComplete = s.Secrets != nil && s.Secrets.OpenJSON(secretPrefix+repo.Name, &spec) == nil
	spec.Repository = repo
	return cmdline.RepositoryAdd(spec), isComplete
}

func (s *service) notices(v *state.View) []api.Notice {
	all := volumestatus.Notices(v, s.Now())
	for i, n := range all {
		if n.ID == catalog.BackupFailed && n.Service != "" && n.Action == "" {
			all[i].AdminAction = s.adviseOnRepository(v, n.Stack, n.Service)
		}
	}
	return all
}

// adviseOnRepository returns how to correct the repository of a service without dropping a setting, or "".
func (s *service) adviseOnRepository(v *state.View, stack, service string) string {
	for _, part := range coverage.PartsOf(v, stack) {
		e, exists := volumes.Repositories.Get(v, part.Policy.Repository)
		if !exists || part.Service != service {
			continue
		}
		repo := e.Value
		step := "if the repository has new credentials, first run"
		if !repo.Allows(stack) {
			repo.Stacks = append(slices.Clone(repo.Stacks), stack)
			step = "to allow the stack, run"
		}
		if command, isComplete := s.commandLine(repo); isComplete {
			return fmt.Sprintf("%s `%s`", step, command)
		}
	}
	return ""
}

// forgetSurveys deletes what the nodes have found at a repository's earlier location.
func forgetSurveys(v *state.View, next api.Repository) (changes state.Item) {
	if old, _ := volumes.Repositories.Get(v, next.Name); old.Value.URL == next.URL {
		return nil
	}
	for node := range v.Nodes.All() {
		records := workflow.AbsentSnapshots.OnNode(node)
		if e, found := records.Get(v, next.Name); found {
			changes = append(changes, records.Delete(next.Name, e.Version))
		}
	}
	return changes
}

func (s *service) removeRepository(ctx context.Context, r feature.Request, in api.RepositoryName) (api.Result, error) {
	v := s.View()
	e, ok := volumes.Repositories.Get(v, in.Name)
	if !ok {
		return api.Result{}, api.NotFoundf("repository", in.Name, nil)
	}
	if stack := userOf(v, in.Name, ""); stack != "" && !r.Force {
		return api.Result{}, api.Conflictf("repository %s is used by %s; change that first, or pass --force", in.Name,
			stack)
	}
	secret, _ := v.Secrets.Get(secretPrefix + in.Name)
	return r.Commit(ctx, "removed repository "+in.Name+"; its snapshots are kept",
		volumes.Repositories.Delete(in.Name, e.Version),
		state.Delete[state.Secret](secretPrefix+in.Name, secret.Version))
}

// userOf returns a stack that uses a repository on a node, or on any node if that is empty.
func userOf(v *state.View, repository, node string) string {
	uses := func(p volumes.Part) bool { return p.Policy.Repository == repository && (node == "" || p.Node == node) }
	for _, e := range volumes.Operations.All(v) {
		if op := e.Value; len(op.Workers()) > 0 && slices.ContainsFunc(op.Parts, uses) {
			return op.Stack
		}
	}
	for _, stack := range v.Stacks.Keys() {
		if slices.ContainsFunc(coverage.PartsOf(v, stack), uses) &&
			workflow.CheckRepository(v, repository, stack) == nil {
			return stack
		}
	}
	return ""
}

func (s *service) listRepositories(context.Context, api.Reader, struct{}) ([]api.Repository, error) {
	all := []api.Repository{}
	for _, e := range volumes.Repositories.All(s.View()) {
		all = append(all, e.Value)
	}
	return all, nil
}

func (s *service) prepareRepository(
	ctx context.Context, _ api.Reader, in api.RepositorySpec,
) (out api.PreparedRepository, err error) {
	if err := in.Check(); err != nil {
		return out, err
	}
	repo := restic.Repository{RepositorySpec: in, CacheDir: s.cfg.CacheDir}
	if out.Created, err = repo.Prepare(ctx); err != nil {
		return out, api.Conflictf("%v", err)
	}
	v := s.View()
	absent := workflow.ExpectedSnapshots(v, in.Repository, s.ID)
	if len(absent) == 0 {
		return out, nil
	}
	out.Absent = &absent
	if out.Created {
		return out, nil
	}
	found, err := repo.AllSnapshots(ctx)
	if err != nil {
		return out, api.Conflictf("%v", err)
	}
	for _, snapshot := range found {
		delete(absent, snapshot.ID)
	}
	return out, nil
}

func (s *service) serveCredentials(
	ctx context.Context, _ api.Reader, in api.RepositoryName,
) (spec api.RepositorySpec, err error) {
	if userOf(s.View(), in.Name, api.CallerOf(ctx).Node) == "" {
		return spec, api.Deniedf("", "this worker has no volume in repository %.63q; run the command on a server",
			in.Name)
	}
	if err := s.prepareForWorker(ctx, in.Name); err != nil {
		return spec, err
	}
	err = s.Secrets.OpenJSON(secretPrefix+in.Name, &spec)
	return spec, err
}

// open returns a repository with its credentials.
func (s *service) open(ctx context.Context, name string) (*restic.Repository, error) {
	if _, ok := volumes.Repositories.Get(s.View(), name); !ok {
		return nil, api.NotFoundf("repository", name, nil)
	}
	if err := restic.CheckVersion(ctx); err != nil {
		return nil, api.Conflictf("%v", err)
	}
	repo := &restic.Repository{CacheDir: s.cfg.CacheDir, LockWait: lockWait}
	if self, _ := s.View().Nodes.Get(s.ID); self.Value.Role != state.RoleWorker {
		return repo, s.Secrets.OpenJSON(secretPrefix+name, &repo.RepositorySpec)
	}
	var err error
	for deadline := time.Now().Add(lockWait); ; {
		repo.RepositorySpec, err = s.requestCredentials(ctx, name)
		isDelayed := err != nil && strings.Contains(err.Error(), keyBeingDeleted)
		if !isDelayed || time.Now().After(deadline) || !ctxtime.Sleep(ctx, pingInterval) {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("get the credentials of repository %s from the leader: %w", name, err)
	}
	return repo, nil
}

func (s *service) requestCredentials(ctx context.Context, name string) (api.RepositorySpec, error) {
	ctx, cancel := context.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	leader, _ := s.Fresh.Voters()
	client, err := s.Peers.Client(leader)
	if err != nil {
		return api.RepositorySpec{}, err
	}
	return api.NodeRepository.Call(ctx, client, api.RepositoryName{Name: name})
}

func (s *service) listSnapshots(ctx context.Context, r api.Reader, q api.SnapshotQuery) ([]api.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	caller := api.CallerOf(ctx)
	isAdmin := caller.Role == api.RoleAdmin && len(caller.Stacks) == 0
	switch {
	case q.Stack == "":
		return nil, api.Invalidf("listing snapshots needs a stack")
	case q.Repository != "" && !isAdmin && caller.Node == "":
		return nil, api.Deniedf("", "choosing a repository needs the role admin")
	case q.Repository != "":
		return s.readSnapshots(ctx, q)
	}
	if _, err := r.Stacks(q.Stack); err != nil {
		return nil, err
	}
	v, all, read := s.View(), []api.Snapshot{}, map[string]bool{}
	for _, part := range coverage.PartsOf(v, q.Stack) {
		q.Repository = part.Policy.Repository
		node, location := part.Node, q.Repository // the node of a volume has restic
		if !volumes.IsReachable(v, node) {
			node = s.ID
		}
		if e, _ := volumes.Repositories.Get(v, q.Repository); strings.HasPrefix(e.Value.URL, "/") {
			location += "/" + node
		}
		if err := workflow.CheckRepository(v, q.Repository, q.Stack); err != nil {
			return nil, err
		}
		if read[location] {
			continue
		}
		found, err := peer.Call(ctx, s.Peers.Forward(ctx, node).Long(), api.ListSnapshots.Call, q, s.readSnapshots)
		if err != nil {
			return nil, err
		}
		read[location] = true
		all = append(all, slices.DeleteFunc(slices.Clone(found), func(s api.Snapshot) bool { return s.Source != part.Source })...)
	}
	slices.SortFunc(all, func(a, b api.Snapshot) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	return slices.CompactFunc(all, func(a, b api.Snapshot) bool { return a.ID == b.ID }), nil
}

// readSnapshots lists the usable snapshots of a stack and of its volumes in one repository, as this node sees it.
func (s *service) readSnapshots(ctx context.Context, q api.SnapshotQuery) ([]api.Snapshot, error) {
	select {
	case s.queries <- struct{}{}:
		defer func() { <-s.queries }()
	case <-ctx.Done():
		return nil, errors.New("too many snapshot listings are running; try again")
	}
	repo, err := s.open(ctx, q.Repository)
	if err != nil {
		return nil, err
	}
	found, err := repo.AllSnapshots(ctx)
	if err != nil {
		return nil, api.Conflictf("%v", err)
	}
	parts := coverage.PartsOf(s.View(), q.Stack)
	found = slices.DeleteFunc(slices.Clone(found), func(s api.Snapshot) bool {
		return s.Stack != q.Stack && !slices.ContainsFunc(parts, func(p volumes.Part) bool { return p.Inherits(s) })
	})
	for i := range found {
		found[i].Foreign = isForeign(s.View(), &found[i])
		for _, part := range parts {
			workflow.AddFormerPaths(s.View(), q.Stack, part, &found[i])
		}
	}
	return slices.DeleteFunc(append([]api.Snapshot{}, found...), isPreupload), nil
}

// isForeign reports whether another cluster took a snapshot. A restored cluster has a new ID, but owns what its
// former nodes took before the restore.
func isForeign(v *state.View, s *api.Snapshot) bool {
	cluster, _ := v.Clusters.Get("cluster")
	former, _ := v.Removed.Get(s.NodeID)
	return s.Cluster != cluster.Value.ID && !s.Time.Before(former.Value.At)
}

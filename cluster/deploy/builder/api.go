package builder

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
)

func retry(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	changes := operate.RetryBuilds(r.Leader.View(), r.Stack)
	if len(changes) == 0 {
		return api.Result{}, api.Conflictf("stack %q has no failed build; see `gitopsctl build ls`", r.Stack)
	}
	return r.Commit(ctx, "queued the failed builds of "+r.Stack, changes...)
}

func (b *builder) list(_ context.Context, reader api.Reader, q api.StackQuery) ([]api.BuildInfo, error) {
	stacks, err := reader.Stacks(q.Stack)
	view, out := b.View(), []api.BuildInfo{}
	for _, stack := range stacks {
		for name, e := range builds.Builds.Below(view, stack+"/") {
			build := e.Value
			node, _ := view.Nodes.Get(build.Node)
			out = append(out, api.BuildInfo{
				ID: path.Base(name), Stack: stack, Service: build.Container, Revision: build.Revision,
				Platform: build.Platform, Phase: build.Phase, Since: e.At,
				NodeName: cmp.Or(node.Value.Name, build.Node),
				Digest:   build.Digest, Error: cmp.Or(build.Error, build.Awaits),
			})
		}
	}
	slices.SortStableFunc(out, func(a, b api.BuildInfo) int { return b.Since.Compare(a.Since) })
	return out, err
}

func (b *builder) streamLog(ctx context.Context, reader api.Reader, q api.BuildLogQuery, w io.Writer) error {
	infos, err := b.list(ctx, reader, api.StackQuery{Stack: q.Stack})
	if err != nil {
		return err
	}
	at := slices.IndexFunc(infos, func(i api.BuildInfo) bool {
		return i.NodeName != "" && strings.HasPrefix(i.ID, q.ID) && cmp.Or(q.Service, i.Service) == i.Service
	})
	if at < 0 {
		return api.NotFoundf("started build of", path.Join(q.Stack, q.Service, q.ID), nil)
	}
	q.Stack, q.ID = infos[at].Stack, infos[at].ID
	name := q.Stack + "/" + q.ID
	e, _ := builds.Builds.Get(b.View(), name)
	client, err := b.Peers.Forward(ctx, e.Value.Node).Client()
	if err != nil {
		return err
	}
	if client == nil {
		return b.copyLog(ctx, name, q.Follow == "true", w)
	}
	body, err := api.BuildLog.Open(ctx, client, q)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(w, body)
	return err
}

func (b *builder) copyLog(ctx context.Context, name string, follow bool, w io.Writer) error {
	var f *os.File
	var err error
	defer func() { f.Close() }()
	waitErr := pollUntil(ctx, func() bool {
		_, running := b.claimed(b.View(), name) // first, so that the last output is not missed
		if f == nil {
			if f, err = os.Open(b.logFile(name)); err != nil {
				return !running
			}
		}
		_, err = io.Copy(w, f)
		return err != nil || !follow || !running
	})
	if errors.Is(err, fs.ErrNotExist) {
		return api.NotFoundf("log of build", name, nil)
	}
	return cmp.Or(err, waitErr)
}

package stores

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	refreshTimeout = 2 * time.Minute
	passPoll       = 50 * time.Millisecond
	maxNamed       = 5 // keys or paths in one message
)

// pass is the end of a keeper's first step for a version of its store's definition. That step reads all references.
type pass struct {
	version uint64
	err     error
}

// refresh returns once the values are stored, so that a sync that follows deploys them.
func (s *service) refresh(ctx context.Context, r feature.Request, q api.StoreRequest) (api.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	e, err := find(r.Leader.View(), q.Name)
	if err != nil {
		return api.Result{}, err
	}
	if q.Rotate {
		e.Value.Generation++
	}
	res, err := r.Commit(ctx, "requested a refresh of store "+q.Name, definitions.Put(q.Name, e.Version, e.Value))
	if err != nil {
		return res, err
	}
	if err = s.awaitPass(ctx, q.Name, res.Index); err == nil && len(q.DropKeys) > 0 {
		err = s.dropKeys(ctx, r.Leader, q)
	}
	if err != nil {
		return res, api.Conflictf("the refresh of store %s did not finish: %v; see `gitopsctl store ls`", q.Name, err)
	}
	v := r.Leader.View()
	failed, refused := readFailures(v, q.Name)
	if len(failed) > 0 {
		return res, api.Conflictf("%s", firstFew(failed, "; "))
	}
	res.Index, res.Message = v.Index, "refreshed store "+q.Name
	if len(refused) > 0 {
		res.Message += "; skipped paths that are not allowed: " + firstFew(refused, ", ")
	}
	return res, nil
}

func (s *service) awaitPass(ctx context.Context, store string, version uint64) error {
	for {
		if stored, ok := s.passes.Load(store); ok && stored.(pass).version >= version {
			return stored.(pass).err
		}
		if !ctxtime.Sleep(ctx, passPoll) {
			return ctx.Err()
		}
	}
}

// dropKeys reads the failed references of a store again, and accepts that the request's keys are gone.
func (s *service) dropKeys(ctx context.Context, leader control.State, q api.StoreRequest) error {
	defer s.lock(q.Name)()
	for key, e := range references.All(leader.View()) {
		if r := e.Value; r.Store == q.Name && r.Error != "" && r.Lease == "" {
			if err := s.read(ctx, leader, key, e, q.DropKeys...); err != nil {
				return err
			}
		}
	}
	return nil
}

// readFailures describes the references that could not be read, and those that their sources may not read.
func readFailures(v *state.View, store string) (failed, refused []string) {
	for _, e := range references.All(v) {
		switch r := e.Value; {
		case r.Store != store || r.Error == "":
		case refusal(v, r) != "":
			refused = append(refused, r.Path+" of stack "+r.Stack)
		default:
			failed = append(failed, fmt.Sprintf("cannot read %s for stack %s: %s", r.Origin(), r.Stack, r.Error))
		}
	}
	return failed, refused
}

func firstFew(items []string, separator string) string {
	if len(items) <= maxNamed {
		return strings.Join(items, separator)
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:maxNamed], separator), len(items)-maxNamed)
}

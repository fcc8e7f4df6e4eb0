package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// inheritDigests carries digests over to a service's new target.
func (s *serviceRun) inheritDigests(from *state.Service, to string) state.Item {
	old, next := s.ix.spec(from.Target), s.ix.spec(to)
	if old == nil || next == nil {
		return nil
	}
	var item state.Item
	for i := range next.Containers {
		c := &next.Containers[i]
		key, have := images.PinKey(s.name, to, c.Name), images.PinOf(s.v, s.name, to, c.Name)
		if c.RefreshedDigest() != "" {
			continue
		}
		if have != "" && s.next.Pinned != nil {
			continue // a rollback returns to the digest that the spec ran with
		}
		digest := images.CurrentDigest(s.v, s.name, next.Name, c)
		resolvesAgain := images.ResolvesAgain(old, next, c) || digest == "" && images.DropsDigest(old.Container(c.Name), c)
		_, isEvaluated := s.next.ImageUsers[have+c.Platform]
		switch {
		case resolvesAgain && isEvaluated: // a node must not resolve the tag behind the back of policy
			continue
		case resolvesAgain:
			digest = ""
			for _, k := range []string{key, to + "/" + c.Name} {
				// Drop a digest from an earlier deployment of this spec. A newer one is the digest
				// that policy evaluated.
				if e := s.v.Images.Ref(k); e != nil && e.At.Before(from.Started) {
					item = append(item, state.Delete[state.Image](k, e.Version))
				} else if e != nil {
					digest = e.Value.Digest
				}
			}
		case digest == "" || digest == have:
			continue
		default:
			item = append(item, state.Set(key, state.Image{Ref: c.Image, Digest: digest}))
		}
		if s.digests == nil {
			s.digests = map[string]string{}
		}
		s.digests[key] = digest
	}
	return item
}

// pinnedDigests returns the known digests of a spec's images, by container.
func (s *serviceRun) pinnedDigests(hash string, spec *manifest.Service) map[string]string {
	var out map[string]string
	for i := range spec.Containers {
		name := spec.Containers[i].Name
		digest, planned := s.digests[images.PinKey(s.name, hash, name)]
		if !planned {
			digest = images.PinOf(s.v, s.name, hash, name)
		}
		if digest == "" || spec.Containers[i].IsBuilt() { // nodes read that from the build record
			continue
		}
		if out == nil {
			out = map[string]string{}
		}
		out[name] = digest
	}
	return out
}

// trackImageWait updates a task of a rollout that has begun or ceased to wait for its image.
func (s *serviceRun) trackImageWait(t *rollout.Task, svc *state.Service) {
	awaits := svc.Step != state.StepDone && t.IsPulling()
	if awaits == t.AwaitsImage || t.Desired == state.DesiredStop {
		return
	}
	t.AwaitsImage = awaits
	if !awaits {
		t.Made = s.now.Log
	}
	s.imageWaits = append(s.imageWaits, state.Put(t.ID, t.Version, t.Stored()))
}

// storeImageWaits appends those updates to item, unless it already writes the task.
func (s *serviceRun) storeImageWaits(item state.Item) state.Item {
	for _, change := range s.imageWaits {
		isSameTask := func(c state.Change) bool { return c.Table == change.Table && c.Key == change.Key }
		if !slices.ContainsFunc(item, isSameTask) && !s.isItemFull(item) {
			item = append(item, change)
		}
	}
	return item
}

// holdForImageData returns the moves without those that replace a task whose data the new image would not find.
func (s *serviceRun) holdForImageData(svc *state.Service, moves []rollout.Move) []rollout.Move {
	isHandover := func(m rollout.Move) bool {
		return m.Verb == rollout.Run || m.Verb == rollout.Stop && m.Why.ID == rollout.ReasonUpdate
	}
	if !slices.ContainsFunc(moves, isHandover) {
		return moves
	}
	_, problem := migration.FindMovedImageData(s.v, &s.next, s.key, svc)
	if problem == "" {
		return moves
	}
	s.blockUpdate(plan.Reasonf(catalog.DataImageMoved, "the new image of %s %s", s.key, problem).
		Advise("to start without that data, run `gitopsctl approve %s`", s.name))
	return slices.DeleteFunc(slices.Clone(moves), isHandover)
}

package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// inheritDigests carries digests over to a service's new target.
func (s *serviceRun) inheritDigests(from *state.Service, to string) state.Item {
	old, next := s.index().spec(from.Target), s.index().spec(to)
	if old == nil || next == nil {
		return nil
	}
	var item state.Item
	for i := range next.Containers {
		c := &next.Containers[i]
		key, have := images.PinKey(s.name, to, c.Name), images.PinOf(s.v, s.name, to, c.Name)
		if have != "" && s.next.Pinned != nil {
			continue // a rollback returns to the digest that the spec ran with
		}
		digest := images.CurrentDigest(s.v, s.name, next.Name, c)
		switch {
		case images.FollowsTag(c) && manifest.EffectOf(old, next) == manifest.Replace:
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

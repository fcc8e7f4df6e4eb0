package decide

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// keepHostname returns the entry of a slot in [state.Hostnames], or "". A renamed service with data inherits the host
// name of its predecessor, and then the change that stores it is returned too.
func (s *serviceRun) keepHostname(svc *state.Service, target *manifest.Service, slot int) (string, state.Item) {
	key := state.SlotKey(s.key, slot)
	own, _ := state.Hostnames.Get(s.v, key)
	isNew := svc.Stable == "" && !s.isKept
	if !isNew || target.Job() || target.Hostname != "" || len(data.Mounts(&s.release.Stack, target, nil)) == 0 {
		return own.Value, nil
	}
	former := s.changes.FormerSelf(&s.next, target)
	if former == "" || s.v.ServiceSpec(s.v.Services.Ref(former).Value.Target).Hostname != "" {
		return own.Value, nil
	}
	_, name, _ := strings.Cut(former, "/")
	kept, _ := state.Hostnames.Get(s.v, state.SlotKey(former, slot))
	inherited := cmp.Or(kept.Value, fmt.Sprintf("%s-%d", name, slot))
	if inherited == cmp.Or(own.Value, fmt.Sprintf("%s-%d", s.service, slot)) {
		return own.Value, nil
	}
	return inherited, state.Item{state.Hostnames.Put(key, own.Version, inherited)}
}

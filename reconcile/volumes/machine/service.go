package machine

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Service is one version of a service during a decision.
type Service struct {
	data.User
	Use
	View  *state.View
	Nodes *nodes.Cache
}

// NewService returns the Service of a spec.
func NewService(v *state.View, cache *nodes.Cache, user data.User) *Service {
	return &Service{User: user, Use: UseOf(user.Declarations, user.Spec), View: v, Nodes: cache}
}

// Stays reports whether the service is tied to its machine, and nothing declares that it may fail over.
func (s *Service) Stays() bool {
	if s.Tie == "" || !isCompose(s.Spec) {
		return false
	}
	isDeclaredToFailOver := data.MaxReplicas(s.Spec) > 1 || s.Spec.Standby != nil || s.Spec.Exclusive
	if isDeclaredToFailOver {
		return false
	}
	return !s.Spec.IsConstrained() || len(s.Nodes.MatchingNodes(s.Spec)) <= 1
}

// Residence returns where a slot has last used its host. The node is empty if it has not done so.
func (s *Service) Residence(slot int) state.Residence {
	if data.MaxReplicas(s.Spec) <= 1 { // a canary or a parallel run has another slot
		slot = 1
	}
	var stored state.Residence
	if slot == 1 && s.View.Services.Has(s.Key()) { // otherwise the record is that of a removed service
		e, _ := state.Residences.Get(s.View, s.Key())
		stored = e.Value
	}
	t := data.CurrentTask(s.View, state.SlotKey(s.Key(), slot))
	if t == nil {
		return stored
	}
	used := UseOf(s.Declarations, s.View.ServiceSpec(t.Spec))
	if !used.IsAny() {
		return state.Residence{}
	}
	isReleased := stored.IsReleased && stored.Node == t.Node && nodes.IsLost(s.View, t.Node)
	return state.Residence{Node: t.Node, Paths: used.PathNames(), IsReleased: isReleased}
}

// Pin returns the node on which the service has to stay, or "".
func (s *Service) Pin() string {
	if !s.Stays() {
		return ""
	}
	last := s.Residence(1)
	if last.IsReleased || s.isForgotten(last) || isReplaced(s.View, last.Node) || !s.Nodes.MeetsConstraints(s.Spec, last.Node) {
		return ""
	}
	return last.Node
}

// isForgotten reports whether an operator has given up data that the service had on its node.
func (s *Service) isForgotten(last state.Residence) bool {
	if !slices.ContainsFunc(s.Paths, func(p Path) bool { return p.Key != "" && s.recordOn(last.Node, p) == nil }) {
		return false
	}
	former := s.formerUse()
	return slices.ContainsFunc(former.Paths, func(p Path) bool {
		return p.Key != "" && slices.Contains(last.Paths, p.Name) && s.recordOn(last.Node, p) == nil
	})
}

// recordOn returns the volume record of a path on a node, or nil.
func (s *Service) recordOn(node string, p Path) *state.Volume {
	if p.Key == "" {
		return nil
	}
	return data.CopyOn(s.View, node, p.Key)
}

// isReplaced reports whether a restored server has taken the place of a node.
func isReplaced(v *state.View, node string) bool {
	e := v.Nodes.Ref(node)
	return e != nil && e.Value.Gone != nil && strings.HasSuffix(e.Value.Name, state.PredecessorSuffix)
}

// Eligible returns the nodes that constraints and teams allow for some services, whether or not they are up.
func (s *Service) Eligible(specs ...*manifest.Service) (eligible []string) {
	for id, e := range s.View.Nodes.All() {
		isExcluded := func(spec *manifest.Service) bool { return !s.Nodes.MeetsConstraints(spec, id) }
		isMember := !e.Value.Joining() && !isReplaced(s.View, id)
		if isMember && !s.Nodes.Get(id).Barred[s.Stack] && !isExcluded(s.Spec) && !slices.ContainsFunc(specs, isExcluded) {
			eligible = append(eligible, id)
		}
	}
	return eligible
}

// Release returns the changes after which no service waits for a lost node only because it has run there.
func Release(v *state.View, node string) (item state.Item) {
	for key, e := range state.Residences.All(v) {
		if e.Value.Node == node && !e.Value.IsReleased {
			e.Value.IsReleased = true
			item = append(item, state.Residences.Put(key, e.Version, e.Value))
		}
	}
	return item
}

// Settle returns the changes that tie the services of a stopped stack to a node, as far as they use their host.
func Settle(v *state.View, stack, node string) (item state.Item) {
	st, _ := v.Stacks.Get(stack)
	release := v.AppliedRelease(&st.Value)
	if release == nil {
		return nil
	}
	for _, name := range release.Names() {
		if use := UseOf(&release.Stack, v.ServiceSpec(release.Services[name])); use.IsAny() {
			item = append(item, state.Residences.Set(state.ServiceKey(stack, name), state.Residence{Node: node}))
		}
	}
	return item
}

// Staying lists the services that stay on a node.
func Staying(v *state.View, node string) (keys []string) {
	cache := nodes.NewCache(v)
	for key, e := range state.Residences.All(v) {
		if s := Deployed(v, cache, key); e.Value.Node == node && s != nil && s.Pin() == node {
			keys = append(keys, key)
		}
	}
	return keys
}

// Departed returns the services that have used their host, have left Git, and are not yet gone. It is never nil.
func Departed(v *state.View, cache *nodes.Cache) []*Service {
	departed := []*Service{}
	for key := range state.Residences.All(v) {
		name, service, _ := strings.Cut(key, "/")
		stack := lookup.Stack(v, name)
		if !change.DepartureOf(stack, v.AppliedRelease(stack), service).HasLeftGit() {
			continue
		}
		if s := Deployed(v, cache, key); s != nil {
			departed = append(departed, s)
		}
	}
	return departed
}

// Deployed returns the target of the service with a key, or nil.
func Deployed(v *state.View, cache *nodes.Cache, key string) *Service {
	svc, _ := v.Services.Get(key)
	return versionOf(v, cache, key, svc.Value.Target)
}

// versionOf returns the version of a service with a spec hash, or nil.
func versionOf(v *state.View, cache *nodes.Cache, key, hash string) *Service {
	stack, name, _ := strings.Cut(key, "/")
	st := v.Stacks.Ref(stack)
	spec := v.FindSpec(hash)
	if spec == nil || st == nil || st.Value.Applied == nil {
		return nil
	}
	release := v.ReleaseOf(&st.Value, name, hash)
	return NewService(v, cache, data.User{Stack: stack, Declarations: &release.Stack, Spec: spec})
}

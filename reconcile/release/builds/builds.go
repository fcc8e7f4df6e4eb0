// Package builds decides which images are built.
//
// An accepted release waits at the gate until its images exist, so a failed build changes nothing
// that runs. [Plan] creates a record for each missing image; a server claims it and stores the
// result. Deleting the record cancels the build.
package builds

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// BuildPhase is the state of a build.
type BuildPhase string

// The phases of a build.
const (
	BuildPending   BuildPhase = "Pending"
	BuildRunning   BuildPhase = "Running"
	BuildSucceeded BuildPhase = "Succeeded"
	BuildFailed    BuildPhase = "Failed"
)

// Build is the record of one image, by [Name].
type Build struct {
	Stack     string            `json:"stack"`
	Container string            `json:"container"`
	Spec      string            `json:"spec"` // a stored spec that has the container
	Revision  manifest.Revision `json:"revision"`
	Platform  string            `json:"platform"`
	Phase     BuildPhase        `json:"phase"`
	Node      string            `json:"node,omitempty"`     // the server that claimed it last, or else has its cache
	Starts    int               `json:"starts,omitzero"`    // claims since it last finished
	Declined  []string          `json:"declined,omitempty"` // servers without BuildKit
	Digest    string            `json:"digest,omitempty"`
	// Error is the last failure. An active build keeps it while it is repeated.
	Error string `json:"error,omitempty"`

	Failures int               `json:"failures,omitzero"` // attempts that have failed, apart from Waits
	Waits    int               `json:"waits,omitzero"`    // attempts that have lacked a base image
	Awaits   string            `json:"awaits,omitempty"`  // why the last one did
	Bases    map[string]string `json:"bases,omitempty"`   // the digests of the base images that it is built on
}

// Builds holds the build records.
const Builds = state.Records[Build]("build")

func init() { state.Declare(Builds) }

// Name names the record of a container's image. Stacks never share one.
func Name(stack string, c *manifest.Container) string { return stack + "/" + c.BuildKey() }

// Of returns the record of a container's image, or the zero value.
func Of(v *state.View, stack string, c *manifest.Container) Build {
	if !c.IsBuilt() {
		return Build{}
	}
	e, _ := Builds.Get(v, Name(stack, c))
	return e.Value
}

// IsActive reports whether the build is waiting for a server or running on one.
func (b *Build) IsActive() bool { return b.Phase == BuildPending || b.Phase == BuildRunning }

// ForgetFailures clears the fields about failed attempts.
func (b *Build) ForgetFailures() {
	b.Error, b.Awaits, b.Failures, b.Waits = "", "", 0, 0
}

// Input returns the service and container that the build is for, or nils if the spec is gone.
func (b *Build) Input(v *state.View) (*manifest.Service, *manifest.Container) {
	if e := v.Specs.Ref(b.Spec); e != nil {
		return &e.Value.Service, e.Value.Service.Container(b.Container)
	}
	return nil, nil
}

// Builders returns the servers that may claim the build, preferring those of its platform. Until it has failed, it
// stays on the server with its cache, because another one would give a new digest for the same files.
func (b *Build) Builders(v *state.View) []string {
	able := b.ableServers(v)
	if b.Failures == 0 && slices.Contains(able, b.Node) {
		return []string{b.Node}
	}
	return able
}

func (b *Build) ableServers(v *state.View) []string {
	var native, others []string
	for id, e := range v.Nodes.All() {
		switch {
		case !isLiveServer(&e.Value) || slices.Contains(b.Declined, id):
		case strings.HasPrefix(b.Platform+"/", e.Value.Platform+"/"):
			native = append(native, id)
		default:
			others = append(others, id)
		}
	}
	if len(native) > 0 {
		return native
	}
	return others
}

func isLiveServer(n *state.Node) bool {
	return n.Role != state.RoleWorker && n.Gone == nil && !n.Joining()
}

// BuiltContainers yields the spec hash and container of each built image among the specs.
func BuiltContainers(v *state.View, specs ...string) iter.Seq2[string, *manifest.Container] {
	return func(yield func(string, *manifest.Container) bool) {
		for _, hash := range specs {
			e := v.Specs.Ref(hash)
			for i := 0; e != nil && i < len(e.Value.Service.Containers); i++ {
				if c := &e.Value.Service.Containers[i]; c.IsBuilt() && !yield(hash, c) {
					return
				}
			}
		}
	}
}

// SpecsOfRelease returns the spec hashes of a release, by the names of their services.
func SpecsOfRelease(v *state.View, release string) []string {
	return lookup.Hashes(lookup.ReleaseByHash(v, release))
}

// AreNeeded reports whether a release has an image that must be built.
func AreNeeded(v *state.View, release string) bool {
	for range BuiltContainers(v, SpecsOfRelease(v, release)...) {
		return true
	}
	return false
}

// IsBuilding reports whether a stack waits only for builds that are in progress.
func IsBuilding(s *state.Stack) bool { return s.Waits != nil && s.Waits.ID == catalog.BuildRunning }

// IsBlocked reports whether a stack waits for a build that has failed or cannot start.
func IsBlocked(s *state.Stack) bool {
	return s.Waits != nil && (s.Waits.ID == catalog.BuildFailed || s.Waits.ID == catalog.BuildUnavailable)
}

// Plan creates, requeues and deletes the build records of the stacks that changed after an
// index, or of all stacks if it is 0.
func Plan(v *state.View, after uint64) []state.Item {
	stacks := map[string]bool{}
	AddChangedStacks(v, after, stacks)
	changed, complete := v.Since(after, "stacks")
	for _, name := range changed {
		stacks[name] = true
	}
	reports, _ := v.Since(after, "reports")
	for _, task := range reports {
		if r := v.Reports.Ref(task); r != nil && r.Value.Reason.ID == catalog.BuildMissing {
			stacks[lookup.StackName(task)] = true
		}
	}
	if nodes, _ := v.Since(after, "nodes"); after == 0 || !complete || len(nodes) > 0 {
		for name := range v.Stacks.All() {
			stacks[name] = true
		}
		for _, e := range Builds.All(v) {
			stacks[e.Value.Stack] = true
		}
	}
	var items []state.Item
	for _, stack := range state.Keys(stacks) {
		items = append(items, planStackBuilds(v, stack)...)
	}
	return items
}

func isAccepted(st *state.Stack) bool {
	return st.Wanted.Decision == state.DecisionAccepted && !st.Removing
}

// buildDemand is an image that a release or a task waits for.
type buildDemand struct {
	Build
	missingAt uint64 // version of the report that found no node with the image
}

func buildDemands(v *state.View, st *state.Stack) map[string]buildDemand {
	out := map[string]buildDemand{}
	add := func(revision manifest.Revision, missingAt uint64, specs ...string) {
		for hash, c := range BuiltContainers(v, specs...) {
			name := Name(st.Name, c)
			if known, ok := out[name]; !ok || known.missingAt < missingAt {
				b := Build{Stack: st.Name, Container: c.Name, Spec: hash, Revision: revision, Platform: c.Platform}
				out[name] = buildDemand{b, missingAt}
			}
		}
	}
	if isAccepted(st) && (IsBuilding(st) || IsBlocked(st)) {
		add(st.Wanted.Revision, 0, SpecsOfRelease(v, st.Wanted.Release)...)
	}
	for id, r := range v.Reports.Below(st.Name + "/") {
		if r.Value.Reason.ID == catalog.BuildMissing {
			task, _ := v.Tasks.Get(id)
			add(task.Value.Revision, r.Version, task.Value.Spec)
		}
	}
	return out
}

// retainedBuilds returns a spec and container for each image that the stack wants or can return to.
func retainedBuilds(v *state.View, st *state.Stack) map[string]Build {
	var specs []string
	for _, o := range st.History {
		specs = append(specs, SpecsOfRelease(v, o.Release)...)
	}
	for _, t := range v.Tasks.Below(st.Name + "/") {
		specs = append(specs, t.Value.Spec)
	}
	for _, applied := range []*state.Applied{st.Stable, st.Applied} {
		specs = append(specs, lookup.Hashes(lookup.Release(v, applied))...)
	}
	if isAccepted(st) {
		specs = append(specs, SpecsOfRelease(v, st.Wanted.Release)...)
	}
	slices.Sort(specs)
	out := map[string]Build{}
	for hash, c := range BuiltContainers(v, slices.Compact(specs)...) {
		out[Name(st.Name, c)] = Build{Spec: hash, Container: c.Name}
	}
	return out
}

func planStackBuilds(v *state.View, stack string) (items []state.Item) {
	st, _ := v.Stacks.Get(stack)
	demands := buildDemands(v, &st.Value)
	var retained map[string]Build
	for name, e := range Builds.Below(v, stack+"/") {
		if retained == nil {
			retained = retainedBuilds(v, &st.Value)
		}
		b, isLost := e.Value, demands[name].missingAt > e.Version
		delete(demands, name)
		node, isMember := v.Nodes.Get(b.Node)
		isOrphaned := !isMember || !isLiveServer(&node.Value)
		switch user, ok := retained[name]; {
		case !ok:
			items = append(items, state.Item{Builds.Delete(name, e.Version)})
			continue
		case b.Phase == BuildRunning && isOrphaned, b.Phase == BuildSucceeded && isLost:
			b.Phase = BuildPending
		case b.IsActive() && !v.Specs.Has(b.Spec):
			b.Spec, b.Container = user.Spec, user.Container
		default:
			continue
		}
		items = append(items, state.Item{Builds.Put(name, e.Version, b)})
	}
	for _, name := range state.Keys(demands) {
		b := demands[name].Build
		spec, c := b.Input(v)
		b.continueStable(v, spec.Name, c)
		b.Phase, b.Platform = BuildPending, cmp.Or(b.Platform, buildPlatform(v, spec))
		items = append(items, state.Item{Builds.Put(name, 0, b)})
	}
	return items
}

// continueStable gives a new build the server of the service's stable image. If only the context has changed, it gets
// that image's bases too, so that a commit brings no base that a refresh has not tried.
func (b *Build) continueStable(v *state.View, service string, c *manifest.Container) {
	stable := v.ServiceSpec(lookup.Service(v, state.ServiceKey(b.Stack, service)).Stable).Container(c.Name)
	if stable == nil {
		return
	}
	hasSameRecipe := func(old, next manifest.Build) bool {
		old.Context = next.Context
		old.Contexts = next.Contexts
		old.Rebuild = next.Rebuild
		return manifest.Hash(old) == manifest.Hash(next)
	}
	earlier := Of(v, b.Stack, stable)
	b.Node = earlier.Node
	if !c.IsRebuilt() && slices.EqualFunc(stable.Builds, c.Builds, hasSameRecipe) {
		b.Bases = earlier.Bases
	}
}

// buildPlatform returns the platform of a node that meets the service's constraints, preferably a
// server's, which can build it without emulation.
func buildPlatform(v *state.View, spec *manifest.Service) (platform string) {
	constraints, _ := manifest.ParseConstraints(spec.Placement.Constraints) // validated on rendering
	cache, best := nodes.NewCache(v), -1
	for id, e := range v.Nodes.All() {
		score := 0
		if spec.Allows(v.NodeName(id), &cache.Get(id).Facts, constraints) {
			score += 2
		}
		if isLiveServer(&e.Value) {
			score++
		}
		if score > best && e.Value.Platform != "" {
			best, platform = score, e.Value.Platform
		}
	}
	return platform
}

// AddChangedStacks adds the stacks whose build records changed after an index.
func AddChangedStacks(v *state.View, after uint64, stacks map[string]bool) {
	keys, _ := v.Since(after, "records")
	for _, key := range keys {
		if name, ok := strings.CutPrefix(key, Builds.Key("")); ok {
			stacks[lookup.StackName(name)] = true
		}
	}
}

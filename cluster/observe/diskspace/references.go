package diskspace

import (
	"math"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// reference says what in the cluster needs an image.
type reference struct {
	// depth is 0 for an image in use, and otherwise how many revisions ago a stack last had it.
	depth  int
	stacks []string //inplace:ok only add changes it, while the references are built
}

const unreferenced = math.MaxInt

type references map[string]reference

func (r references) add(key string, depth int, stacks ...string) {
	ref, isKnown := r[key]
	if !isKnown || depth < ref.depth {
		ref.depth = depth
	}
	for _, stack := range stacks {
		if at, isListed := slices.BinarySearch(ref.stacks, stack); !isListed {
			ref.stacks = slices.Insert(ref.stacks, at, stack)
		}
	}
	r[key] = ref
}

// findReferences returns the references to images, by digest.
func findReferences(v *state.View) references {
	specs, images := references{}, references{}
	addRelease := func(release string, depth int, stack string) {
		r, _ := v.Releases.Get(release)
		for _, spec := range r.Value.Services {
			specs.add(spec, depth, stack)
		}
	}
	for name, s := range v.Stacks.All() {
		addRelease(s.Value.Wanted.Release, 0, name)
		for _, applied := range []*state.Applied{s.Value.Applied, s.Value.Stable} {
			if applied != nil {
				addRelease(applied.Release, 0, name)
			}
		}
		for i, outcome := range s.Value.History {
			addRelease(outcome.Release, i+1, name)
		}
	}
	for key, s := range v.Services.All() {
		stack, _, _ := strings.Cut(key, "/")
		specs.add(s.Value.Target, 0, stack)
		specs.add(s.Value.Stable, 0, stack)
		if s.Value.Kept != nil {
			specs.add(s.Value.Kept.Spec, 0, stack)
		}
	}
	for id, t := range v.Tasks.All() {
		specs.add(t.Value.Spec, 0, t.Value.Stack)
		report, _ := v.Reports.Get(id)
		for _, digest := range report.Value.Images {
			images.add(digest, 0, t.Value.Stack)
		}
	}
	for key, img := range v.Images.All() {
		spec, _, _ := strings.Cut(key, "/")
		if ref, ok := specs[spec]; ok {
			images.add(img.Value.Digest, ref.depth, ref.stacks...)
		}
	}
	for hash, ref := range specs {
		spec, _ := v.Specs.Get(hash)
		for _, c := range spec.Value.Service.Containers {
			for _, stack := range ref.stacks {
				if c.IsBuilt() {
					build, _ := builds.Builds.Get(v, builds.Name(stack, &c))
					images.add(build.Value.Digest, ref.depth, stack)
				} else if _, digest, isPinned := strings.Cut(c.Reference(), "@"); isPinned {
					images.add(digest, ref.depth, stack)
				}
			}
		}
	}
	for _, build := range builds.Builds.All(v) {
		if _, isKnown := images[build.Value.Digest]; !isKnown { // as for a preview that is not applied yet
			images.add(build.Value.Digest, 1, build.Value.Stack)
		}
	}
	return images
}

// currentNames returns the image references of current services. An imported image has no digest in the log before
// its first task starts.
func currentNames(v *state.View) map[string]bool {
	names := map[string]bool{}
	for _, s := range v.Services.All() {
		spec, _ := v.Specs.Get(s.Value.Target)
		for _, c := range spec.Value.Service.Containers {
			name := strings.TrimPrefix(strings.TrimPrefix(c.Image, "docker.io/"), "library/")
			names[name], names[name+":latest"] = true, true
		}
	}
	return names
}

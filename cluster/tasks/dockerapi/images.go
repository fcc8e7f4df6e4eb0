package dockerapi

import (
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
)

// usedImage is the image of containers that the caller sees. Its ID is the digest, without the algorithm.
type usedImage struct {
	identity
	summary  image.Summary
	platform string // of a node that runs it, such as linux/arm/v7
}

var imageFilters = filters[*usedImage]{
	"dangling": func(_ *usedImage, v string) bool { return v == "false" || v == "0" },
	"reference": func(i *usedImage, v string) bool {
		return slices.ContainsFunc(i.summary.RepoTags, func(tag string) bool { return isImage(tag, v) })
	},
}

func (s *snapshot) images() (all []*usedImage) {
	byID := map[string]*usedImage{}
	for _, c := range s.containers {
		id := c.imageID()
		if id == "" {
			continue
		}
		if byID[id] == nil {
			byID[id] = &usedImage{
				identity: identity{strings.TrimPrefix(id, "sha256:"), id},
				summary:  image.Summary{ID: id, RepoTags: []string{}, RepoDigests: []string{}},
				platform: s.node(c.task.Node).Value.Platform,
			}
			all = append(all, byID[id])
		}
		byID[id].addContainer(c)
	}
	return all
}

// addContainer adds the names by which a container knows the image. As in Docker, a built one has no digest in a
// repository.
func (i *usedImage) addContainer(c *instance) {
	i.summary.Containers++
	named, err := reference.ParseNormalizedNamed(c.spec.Image)
	if err != nil {
		return
	}
	add := func(names *[]string, suffix string) {
		if name := reference.FamiliarName(named) + suffix; !slices.Contains(*names, name) {
			*names = append(*names, name)
		}
	}
	if tagged, hasTag := reference.TagNameOnly(named).(reference.Tagged); hasTag {
		add(&i.summary.RepoTags, ":"+tagged.Tag())
	}
	if !c.spec.IsBuilt() {
		add(&i.summary.RepoDigests, "@"+i.summary.ID)
	}
}

func (r *request) listImages() error {
	return sendList(r, r.images(), imageFilters, func(i *usedImage) image.Summary { return i.summary })
}

// findImage looks an image up by its tag, its digest, or a prefix of its ID.
func (s *snapshot) findImage(ref string) (*usedImage, error) {
	all := s.images()
	if named, err := reference.ParseDockerRef(ref); err == nil {
		name := reference.FamiliarString(named)
		for _, i := range all {
			if slices.Contains(i.summary.RepoTags, name) || slices.Contains(i.summary.RepoDigests, name) {
				return i, nil
			}
		}
	}
	return find(all, "image", strings.TrimPrefix(ref, "sha256:"))
}

func (r *request) inspectImage() error {
	ref, isInspection := strings.CutSuffix(r.PathValue("rest"), "/json")
	if !isInspection {
		return r.unserved()
	}
	found, err := r.findImage(ref)
	if err != nil {
		return err
	}
	var out struct {
		image.InspectResponse
		Config container.Config // empty, but clients expect it
	}
	out.ID = found.summary.ID
	out.RepoTags = found.summary.RepoTags
	out.RepoDigests = found.summary.RepoDigests
	out.Os = "linux"
	out.Architecture, out.Variant, _ = strings.Cut(strings.TrimPrefix(found.platform, "linux/"), "/")
	return r.send(out)
}

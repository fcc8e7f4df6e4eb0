package adopt

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file brings the running images to the node. Docker's containerd store skips the download of a layer that it has
// unpacked from another blob. It can run such an image, but not export or describe it, so the node pulls its digest.

// dockerImage holds the fields of `docker image inspect` that adoption needs.
type dockerImage struct {
	Config      config
	RepoDigests []string
	RootFS      struct{ Layers []string }
	Identity    struct{ Build []any } // in the containerd store, a built image has a digest too

	isIncomplete bool // Docker cannot export it
	lacksConfig  bool // neither Docker nor a registry has described it
}

// inspectImage also describes an image that is gone. If no container runs it, it need not be pulled.
func (d docker) inspectImage(ctx context.Context, id string, containers []container) (image dockerImage) {
	found, err := inspect[dockerImage](ctx, d, "image", id)
	exists := err == nil && len(found) == 1
	if exists {
		image = found[0]
	}
	isRunning := slices.ContainsFunc(containers, func(c container) bool { return c.Image == id && c.State.Running })
	image.lacksConfig = len(image.RootFS.Layers) == 0
	image.isIncomplete = image.lacksConfig && (exists || isRunning)
	return image
}

// locate returns the repository and the digest of the image that a container runs.
func (p *project) locate(c container) (repository, digest string) {
	named, err := reference.ParseDockerRef(c.Config.Image)
	if err != nil {
		return c.Config.Image, c.Image // the daemon rejects it
	}
	for _, pinned := range append([]string{c.Config.Image}, p.images[c.Image].RepoDigests...) {
		if found, ok := strings.CutPrefix(normalizeImage(pinned), named.Name()+"@"); ok {
			return named.Name(), found
		}
	}
	return named.Name(), c.Image // an ID of the containerd store is the digest
}

// pull has the node fetch the image of a container by digest, and store it as ref.
func (a *Adoption) pull(ctx context.Context, m *move, c container, ref string) (defaults config, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	_, digest := m.project.locate(c)
	request := api.DigestImport{Stack: m.stack, Image: ref, Digest: digest, Platform: m.layout.Containers[c.service()].Platform}
	var out bytes.Buffer
	if err := api.ImportDigest.Run(ctx, a.Client, request, nil, &out); err != nil {
		return defaults, fmt.Errorf("project %s: Docker cannot export %s, and its digest cannot be pulled: %w; "+
			"fix that, or recreate %s from an image that the registry has", m.name, c.Config.Image, err, c.name())
	}
	err = json.Unmarshal(out.Bytes(), &defaults)
	return defaults, err
}

// completeImages gets the configuration of incomplete images from their registries. It changes no tag, because the
// adoption may still be refused.
func (a *Adoption) completeImages(ctx context.Context, m *move) (err error) {
	for _, c := range m.project.containers {
		image := m.project.images[c.Image]
		isWanted := normalizeImage(c.Config.Image) == normalizeImage(m.layout.Containers[c.service()].Image)
		if !image.isIncomplete || !image.lacksConfig || !isWanted {
			continue
		}
		repository, digest := m.project.locate(c)
		a.Logf("Docker cannot export %s; pulling %s", c.Config.Image, digest)
		if image.Config, err = a.pull(ctx, m, c, repository+"@"+digest); err != nil {
			return err
		}
		image.lacksConfig = false
		m.project.images[c.Image] = image
	}
	return nil
}

// canImport reports whether the node would get the image with this ID under a tag.
func (a *Adoption) canImport(ctx context.Context, ref, id string) bool {
	isContested := slices.ContainsFunc(a.host.containers, func(c container) bool {
		return c.belongsTo(a.projects()...) && normalizeImage(c.Config.Image) == ref && c.Image != id
	})
	if a.host.images[id].isIncomplete && !isContested {
		return true // Docker's tag is not used
	}
	found, err := inspect[struct{ ID string }](ctx, a.docker, "image", ref)
	return err == nil && len(found) == 1 && found[0].ID == id
}

// importImages starts with one archive, which has each shared layer once. It imports the rest one by one.
func (a *Adoption) importImages(ctx context.Context) error {
	complete := map[string]bool{}
	for _, m := range a.moves {
		for ref, c := range m.plan.images {
			if !a.host.images[c.Image].isIncomplete {
				complete[ref] = true
			}
		}
	}
	imported := map[string]bool{}
	if len(complete) > 1 && a.importArchive(ctx, state.Keys(complete)...) == nil {
		imported = complete
	}
	for _, m := range a.moves {
		for _, ref := range state.Keys(m.plan.images) {
			if imported[ref] {
				continue
			}
			if err := a.importImage(ctx, m, ref); err != nil {
				return err
			}
			imported[ref] = true
		}
	}
	return nil
}

func (a *Adoption) importImage(ctx context.Context, m *move, ref string) error {
	c := m.plan.images[ref]
	if image := a.host.images[c.Image]; !image.isIncomplete {
		err := a.importArchive(ctx, ref)
		isOnlyLocal := len(image.RepoDigests) == 0
		if err == nil || ctx.Err() != nil || isOnlyLocal {
			return err
		}
		a.Logf("pulling the digest of %s instead: %v", ref, err)
	}
	_, err := a.pull(ctx, m, c, ref)
	return err
}

func (a *Adoption) importArchive(ctx context.Context, refs ...string) error {
	a.Logf("importing %s", strings.Join(refs, ", "))
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r, w := io.Pipe()
	defer r.Close()
	go func() { w.CloseWithError(a.docker.run(ctx, changeTimeout, w, append([]string{"save"}, refs...)...)) }()
	return api.ImportImages.Run(ctx, a.Client, struct{}{}, r, io.Discard)
}

// markPulledImages lets a refresh follow the tags that Docker has pulled.
func (a *Adoption) markPulledImages(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	for _, m := range a.moves {
		for ref, c := range m.plan.images {
			image := a.host.images[c.Image]
			repository, _ := m.project.locate(c)
			isOfRepository := func(pinned string) bool { return strings.HasPrefix(normalizeImage(pinned), repository+"@") }
			if !image.isIncomplete && (!slices.ContainsFunc(image.RepoDigests, isOfRepository) || len(image.Identity.Build) > 0) {
				continue
			}
			if _, err := api.MarkPulled.Call(ctx, a.Client, api.PulledImage{Image: ref}); err != nil {
				a.Logf("warning: refresh will not ask the registry for %s: %v", ref, err)
			}
		}
	}
	return nil
}

package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// This file lets other programs examine images.

// RegistryAccess returns how this node reaches a registry: its login, the directory with its certificates, and
// whether it is used without TLS. A password without a user is an identity token.
func (r *Runtime) RegistryAccess(ctx context.Context, host string) (user, password, certDir string, plain bool, err error) {
	if certDir, err = r.o.Registries.hostDir(host); err == nil {
		user, password, err = r.resolver(ctx).credentials(host)
	}
	return user, password, certDir, slices.Contains(r.o.PlainHTTP, host), err
}

// ImageLogin is like [Runtime.RegistryAccess], but passes over the logins that the registry rejects for an image.
func (r *Runtime) ImageLogin(ctx context.Context, ref string) (user, password string, err error) {
	n, err := named(ref)
	if err != nil {
		return "", "", err
	}
	host, _ := docker.DefaultHost(reference.Domain(n)) // it never fails
	return r.sessionFor(ctx, n, n.String()).credentials(host)
}

// sessionFor returns a session that has chosen its login for an image. It sends no request unless there is a choice.
func (r *Runtime) sessionFor(ctx context.Context, n reference.Named, ref string) *registrySession {
	s := r.resolver(ctx)
	// Errors return when the session is used.
	first, _ := s.nextLogin(reference.Domain(n), nil)
	if second, _ := s.nextLogin(reference.Domain(n), []login{first}); second.password != "" {
		_, _, _ = s.Resolve(ctx, ref)
	}
	return s
}

// ExportLayout writes one platform of an image on this node to dir, as an OCI image layout. Layers that the node has
// only in unpacked form come from the registry of ref, with the login of [runtime.Puller].
func (r *Runtime) ExportLayout(ctx context.Context, ref, dgst, platform, dir string) error {
	ctx = r.in(ctx)
	match, err := matcher(platform)
	if err != nil {
		return err
	}
	root, err := r.descriptor(ctx, digest.Digest(dgst))
	if err != nil {
		return wrap(err, "export image %s", dgst)
	}
	m, err := images.Manifest(ctx, r.client.ContentStore(), root, match)
	if err != nil {
		return wrap(err, "export image %s", dgst)
	}
	for _, part := range append([]ocispec.Descriptor{m.Config}, m.Layers...) {
		err := r.copyBlob(ctx, part.Digest, dir)
		if errors.Is(err, fs.ErrNotExist) { // a pull skips the layers that another image has unpacked
			err = r.fetchBlob(ctx, ref, root.Digest, part, dir)
		}
		if err != nil {
			return err
		}
	}
	m.MediaType = firstOf(m.MediaType, ocispec.MediaTypeImageManifest)
	encoded, err := json.Marshal(m)
	if err != nil {
		return err
	}
	own := ocispec.Descriptor{MediaType: m.MediaType, Digest: digest.FromBytes(encoded), Size: int64(len(encoded))}
	index, err := json.Marshal(ocispec.Index{Versioned: m.Versioned, Manifests: []ocispec.Descriptor{own}})
	if err != nil {
		return err
	}
	if err := os.WriteFile(layoutPath(dir, own.Digest), encoded, 0o600); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, ocispec.ImageIndexFile), index, 0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, ocispec.ImageLayoutFile), []byte(`{"imageLayoutVersion":"1.0.0"}`), 0o600)
}

func layoutPath(dir string, d digest.Digest) string {
	return filepath.Join(dir, "blobs", d.Algorithm().String(), d.Encoded())
}

func (r *Runtime) copyBlob(ctx context.Context, d digest.Digest, dir string) error {
	from, _, err := r.Content(ctx, d.String()) // validates the digest
	if err != nil {
		return err
	}
	defer from.Close()
	return writeLayoutBlob(dir, d, from)
}

// fetchBlob downloads a blob of an image into a layout. copyBlob has validated its digest.
func (r *Runtime) fetchBlob(
	ctx context.Context, ref string, image digest.Digest, part ocispec.Descriptor, dir string,
) error {
	n, err := named(ref)
	if err != nil {
		return err
	}
	tried := fmt.Sprintf("fetch layer %.19s of image %s", part.Digest, ref)
	fetcher, err := r.sessionFor(ctx, n, pinned(n, image)).Fetcher(ctx, pinned(n, image))
	if err != nil {
		return r.registryError(ctx, err, tried, n)
	}
	from, err := fetcher.Fetch(ctx, part)
	if err != nil {
		return r.registryError(ctx, err, tried, n)
	}
	defer from.Close()
	verifier := part.Digest.Verifier()
	if err := writeLayoutBlob(dir, part.Digest, io.TeeReader(io.LimitReader(from, part.Size), verifier)); err != nil {
		return r.registryError(ctx, err, tried, n)
	}
	if !verifier.Verified() {
		return wrongContent(tried, n)
	}
	return nil
}

func writeLayoutBlob(dir string, d digest.Digest, from io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(layoutPath(dir, d)), 0o700); err != nil {
		return err
	}
	to, err := os.Create(layoutPath(dir, d))
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close())
}

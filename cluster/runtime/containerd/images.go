package containerd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// An image has a containerd record for each name that it was requested by, and one for its repository and digest.
// Containers are created from the latter, so a moved tag does not affect them.

type imageKey struct{ digest, platform string }

// imageFacts is the image metadata needed to create a container. It is immutable for a digest and platform, so it is
// cached.
type imageFacts struct {
	key    imageKey
	record string // name in containerd: repository@digest
	chain  string // snapshot of all layers
	id     string // digest of the configuration
	config runtime.ImageConfig

	users *userFiles // nil until the first container needs it
}

// named is a reference in its long form: docker.io/library/nginx:1.27, or with @digest.
func named(ref string) (reference.Named, error) {
	n, err := reference.ParseDockerRef(ref)
	if err != nil {
		return nil, permanent("image reference %q: %v", ref, err)
	}
	return n, nil
}

// pinned is the record's name for a digest of the repository that ref names.
func pinned(n reference.Named, d digest.Digest) string {
	return reference.TrimNamed(n).Name() + "@" + d.String()
}

func matcher(platform string) (platforms.MatchComparer, error) {
	if platform == "" {
		return platforms.Default(), nil
	}
	p, err := platforms.Parse(platform)
	if err != nil {
		return nil, permanent("invalid platform %q; use a form such as linux/arm64", platform)
	}
	return platforms.Only(p), nil
}

func platformName(platform string) string { return firstOf(platform, platforms.DefaultString()) }

// Resolve implements [runtime.Images]. A reference with a digest needs no registry.
func (r *Runtime) Resolve(ctx context.Context, ref, _ string) (string, error) {
	n, err := named(ref)
	if err != nil {
		return "", err
	}
	if d, ok := n.(reference.Digested); ok {
		return d.Digest().String(), nil
	}
	select {
	case r.lookups <- struct{}{}:
		defer func() { <-r.lookups }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	_, desc, err := r.resolver(ctx).Resolve(r.in(ctx), n.String())
	if err != nil {
		return "", r.registryError(ctx, err, "resolve image "+reference.FamiliarString(n), n)
	}
	return desc.Digest.String(), nil
}

// Ensure implements [runtime.Images]. Several callers of one image share one pull.
func (r *Runtime) Ensure(ctx context.Context, ref, dgst, platform string) (runtime.Image, error) {
	return r.ensure(ctx, ref, dgst, platform, origin{resolver: r.resolver(ctx), hasAllLayers: true, failed: r.registryError})
}

// origin is where an image comes from.
type origin struct {
	resolver remotes.Resolver
	report   func(done, total int64) // receives the progress in bytes
	// hasAllLayers is false for a node, which lacks the blob of a layer that it had unpacked from another one.
	hasAllLayers bool
	// failed describes a download error.
	failed func(ctx context.Context, err error, tried string, n reference.Named) error
}

func (r *Runtime) ensure(ctx context.Context, ref, dgst, platform string, from origin) (runtime.Image, error) {
	n, err := named(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	d, err := digest.Parse(dgst)
	if err != nil {
		return runtime.Image{}, permanent("image %s: digest %q: %v", ref, dgst, err)
	}
	ctx = r.in(ctx)
	img, err := r.facts(ctx, ref, dgst, platform)
	if err == nil {
		if err = r.record(ctx, n, d); errors.Is(err, runtime.ErrNotFound) { // it was removed externally
			r.forget(img)
		}
	}
	if errors.Is(err, runtime.ErrNotFound) {
		key := dgst + " " + platformName(platform)
		from.report = func(done, total int64) { r.flights.report(key, done, total) }
		err = r.flights.do(ctx, key, func(ctx context.Context) error { return r.pull(r.in(ctx), n, d, platform, from) })
		if err == nil {
			img, err = r.facts(ctx, ref, dgst, platform)
		}
	}
	if err != nil {
		return runtime.Image{}, err
	}
	return runtime.Image{Ref: ref, Digest: dgst, Config: img.config}, nil
}

// pull downloads and unpacks an image.
func (r *Runtime) pull(ctx context.Context, n reference.Named, d digest.Digest, platform string, from origin) (err error) {
	match, err := matcher(platform)
	if err != nil {
		return err
	}
	subject := d.String() + " " + platformName(platform)
	ctx, err = r.withPullLease(ctx, subject)
	if err != nil {
		return wrap(err, "pull image %s", reference.FamiliarString(n))
	}
	defer func() {
		switch {
		case errors.Is(err, syscall.ENOSPC):
			r.releasePulls(ctx, func(other string) bool { return other == subject || r.flights.isIdle(other) })
		case err == nil, errors.Is(err, runtime.ErrPermanent):
			r.releasePulls(ctx, func(other string) bool { return other == subject })
		}
	}()
	start := time.Now()
	var bound documentLimiter
	unpackOpts := []client.UnpackOpt{client.WithUnpackDuplicationSuppressor(&r.layerLocks)}
	if from.hasAllLayers { // download the upper layers while another pull unpacks a shared base
		unpackOpts = append(unpackOpts, client.WithUnpackFetchAllContent())
	}
	for attempt := 1; ; attempt++ {
		meter := &meteredResolver{Resolver: from.resolver, report: from.report}
		err = r.download(ctx, n, d, client.WithPlatformMatcher(match), client.WithResolver(meter),
			client.WithImageHandlerWrapper(bound.wrap), client.WithUnpackOpts(unpackOpts))
		if errors.Is(err, errSpaceFreed) {
			attempt--
			continue
		}
		stalled := meter.stall()
		if err == nil || stalled == nil {
			break
		}
		err = stalled
		if attempt == pullAttempts {
			break
		}
		r.o.Logger.Warn("image download stalled; resuming", "image", reference.FamiliarString(n), "error", err)
	}
	if err != nil {
		if refused := bound.refused.Load(); refused != nil {
			return fmt.Errorf("pull image %s: %w", reference.FamiliarString(n), *refused)
		}
		var full *fullError
		if errors.As(err, &full) {
			return full
		}
		if full := diskFull(err, "pull image "+reference.FamiliarString(n)); full != nil {
			return full
		}
		if desc, derr := r.descriptor(ctx, d); derr == nil {
			if missing := noPlatform(ctx, r.client.ContentStore(), desc, n, platform, match); missing != nil {
				return missing
			}
		}
		if errdefs.IsFailedPrecondition(err) {
			r.abandon(ctx, err)
			return wrongContent("pull image "+reference.FamiliarString(n), n)
		}
		return from.failed(ctx, err, "pull image "+reference.FamiliarString(n), n)
	}
	r.o.Logger.Info("pulled image", "image", reference.FamiliarString(n), "digest", d.String(), "took", time.Since(start))
	return nil
}

// pullAttempts is how many times one pull starts or resumes a download that stalls.
const pullAttempts = 3

// download makes one attempt. It holds a download slot only that long, so other images get a turn after a stall.
func (r *Runtime) download(ctx context.Context, n reference.Named, d digest.Digest, opts ...client.RemoteOpt) error {
	select {
	case r.pulls <- struct{}{}:
		defer func() { <-r.pulls }()
	case <-ctx.Done():
		return ctx.Err()
	}
	opts = append(opts, client.WithPullUnpack, client.WithPullSnapshotter(r.o.Snapshotter),
		client.WithPullLabel(managedLabel, "true"))
	return r.withDiskReserve(ctx, "pull image "+reference.FamiliarString(n), func(ctx context.Context) error {
		_, err := r.client.Pull(ctx, pinned(n, d), opts...)
		return err
	})
}

// abandon aborts the ingests that err names. Their corrupt bytes would fail every later pull.
func (r *Runtime) abandon(ctx context.Context, err error) {
	ctx, cancel := cleanup(ctx)
	defer cancel()
	list, listErr := r.client.ContentStore().ListStatuses(ctx)
	if listErr != nil {
		return // the next pull fails the same way and tries this again
	}
	for _, s := range list {
		if strings.Contains(err.Error(), s.Ref) {
			_ = r.client.ContentStore().Abort(ctx, s.Ref)
		}
	}
}

// noPlatform returns an error if the image's index lacks the platform, and nil otherwise.
func noPlatform(ctx context.Context, from content.Provider, desc ocispec.Descriptor, n reference.Named, platform string, match platforms.MatchComparer) error {
	if !images.IsIndexType(desc.MediaType) {
		return nil
	}
	raw, err := content.ReadBlob(ctx, from, desc)
	if err != nil {
		return nil
	}
	var index ocispec.Index
	if json.Unmarshal(raw, &index) != nil {
		return nil
	}
	var have []string
	for _, m := range index.Manifests {
		if m.Platform == nil || match.Match(*m.Platform) {
			return nil
		}
		if m.Platform.OS != "unknown" { // attestation manifests use this OS
			have = append(have, platforms.Format(*m.Platform))
		}
	}
	return permanent("image %s is not available for %s (available platforms: %s)",
		reference.FamiliarString(n), platformName(platform), strings.Join(have, ", "))
}

// descriptor describes content that is on the node by its digest. The media type is read from the content itself.
func (r *Runtime) descriptor(ctx context.Context, d digest.Digest) (ocispec.Descriptor, error) {
	info, err := r.client.ContentStore().Info(ctx, d)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	desc := ocispec.Descriptor{Digest: d, Size: info.Size}
	raw, err := content.ReadBlob(ctx, r.client.ContentStore(), desc)
	if err == nil {
		desc.MediaType, err = mediaType(raw)
	}
	return desc, err
}

// mediaType returns the declared media type of a manifest or index, or else infers it.
func mediaType(raw []byte) (string, error) {
	var head struct {
		MediaType string          `json:"mediaType"`
		Manifests json.RawMessage `json:"manifests"`
	}
	if err := json.Unmarshal(raw, &head); err != nil {
		return "", err
	}
	if head.MediaType == "" && head.Manifests != nil {
		return ocispec.MediaTypeImageIndex, nil
	}
	return firstOf(head.MediaType, ocispec.MediaTypeImageManifest), nil
}

// Local implements [runtime.Images].
func (r *Runtime) Local(ctx context.Context, ref, platform string) (runtime.Image, error) {
	ctx = r.in(ctx)
	n, err := named(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	var dgst string
	var origin string
	if d, ok := n.(reference.Digested); ok {
		dgst = d.Digest().String()
	} else {
		rec, err := r.client.ImageService().Get(ctx, n.String())
		if err != nil {
			return runtime.Image{}, wrap(err, "find image %s on this node", reference.FamiliarString(n))
		}
		dgst, origin = rec.Target.Digest.String(), rec.Labels[importedLabel]
	}
	img, err := r.facts(ctx, ref, dgst, platform)
	if err != nil {
		return runtime.Image{}, err
	}
	return runtime.Image{Ref: ref, Digest: dgst, Config: img.config, ID: img.id, Imported: origin != "", WasPulled: origin == pulledByDocker}, nil
}

// Import implements [runtime.Images]. The references are in their long form. As with `docker load`, the archive may be compressed, by gzip or zstd.
func (r *Runtime) Import(ctx context.Context, from io.Reader) ([]string, error) {
	ctx = r.in(ctx)
	// The content must live until it is unpacked and recorded, whatever happens to images of the same name meanwhile.
	ctx, done, err := r.client.WithLease(ctx)
	if err != nil {
		return nil, wrap(err, "import images")
	}
	defer r.release(ctx, done)
	var loaded []images.Image
	err = r.withDiskReserve(ctx, "import images", func(ctx context.Context) error {
		archive, err := compression.DecompressStream(from)
		if err != nil {
			return err
		}
		defer archive.Close()
		loaded, err = r.client.Import(ctx, archive, client.WithImageLabels(map[string]string{managedLabel: "true", importedLabel: "true"}), client.WithAllPlatforms(true),
			client.WithSkipMissing(), client.WithImageRefTranslator(longName))
		return err
	})
	if err != nil {
		var fullErr *fullError
		if errors.As(err, &fullErr) {
			return nil, fullErr
		}
		if full := diskFull(err, "import images"); full != nil {
			return nil, full
		}
		if isKind(err) {
			return nil, fmt.Errorf("import images: %w", err)
		}
		return nil, fmt.Errorf("import images: cannot read the archive: %s; create it with `docker save`",
			plain(err))
	}
	var refs []string
	for _, rec := range loaded {
		n, err := named(rec.Name)
		if err != nil {
			return refs, err
		}
		tried := fmt.Sprintf("unpack image %s", reference.FamiliarString(n))
		if err := r.withDiskReserve(ctx, tried, func(ctx context.Context) error { return wrap(r.unpack(ctx, rec), "%s", tried) }); err != nil {
			return refs, err
		}
		if err := r.record(ctx, n, rec.Target.Digest); err != nil {
			return refs, err
		}
		if _, hasDigest := n.(reference.Digested); !hasDigest { // the archive may have a short form of the name
			if err := r.markImported(ctx, n, "true"); err != nil {
				return refs, err
			}
		}
		refs = append(refs, n.String())
	}
	if len(refs) == 0 {
		return nil, permanent("import images: the archive has no tagged image; create it with `docker save NAME:TAG`")
	}
	slices.Sort(refs)
	return slices.Compact(refs), nil
}

// release ends a lease on content.
func (r *Runtime) release(ctx context.Context, done func(context.Context) error) {
	ctx, cancel := cleanup(ctx)
	defer cancel()
	if err := done(ctx); err != nil {
		r.o.Logger.Warn("failed to release an image lease; it expires within a day", "error", err)
	}
}

// unpack creates the snapshots of an image's layers. It uses this node's platform if the image has it, and otherwise
// the image's first.
func (r *Runtime) unpack(ctx context.Context, rec images.Image) error {
	match := platforms.Default()
	has, err := images.Platforms(ctx, r.client.ContentStore(), rec.Target)
	if err == nil && len(has) > 0 && !slices.ContainsFunc(has, match.Match) {
		match = platforms.Only(has[0])
	}
	if err := client.NewImageWithPlatform(r.client, rec, match).Unpack(ctx, r.o.Snapshotter); err != nil {
		return err
	}
	unsynced, err := r.ensureIntact(ctx, rec.Target, match)
	r.syncLayers(unsynced, 0) // an import may exit at once
	return err
}

// longName normalizes an image name from an archive. It returns "" for a bare tag or an invalid name.
func longName(name string) string {
	if !strings.ContainsAny(name, "/:") {
		return "" // a bare tag, as `v1`
	}
	n, err := reference.ParseDockerRef(name)
	if err != nil {
		return ""
	}
	return n.String()
}

// record creates the image records for the content: one by repository and digest, and one by the requested tag.
func (r *Runtime) record(ctx context.Context, n reference.Named, d digest.Digest) error {
	names := []string{pinned(n, d)}
	if tagged, ok := n.(reference.Tagged); ok {
		names = append(names, reference.TrimNamed(n).Name()+":"+tagged.Tag())
	}
	var target ocispec.Descriptor
	for _, name := range names {
		have, err := r.client.ImageService().Get(ctx, name)
		if err == nil && have.Target.Digest == d {
			target = have.Target
			continue
		}
		if err != nil && !errdefs.IsNotFound(err) {
			return wrap(err, "record image %s", name)
		}
		if target.Digest == "" {
			if target, err = r.descriptor(ctx, d); err != nil {
				return wrap(err, "record image %s", name)
			}
		}
		rec := images.Image{Name: name, Target: target, Labels: map[string]string{managedLabel: "true"}}
		if _, err := r.client.ImageService().Create(ctx, rec); err != nil {
			if !errdefs.IsAlreadyExists(err) {
				return wrap(err, "record image %s", name)
			}
			if _, err := r.client.ImageService().Update(ctx, rec, "target", "labels"); err != nil {
				return wrap(err, "record image %s", name)
			}
		}
	}
	return nil
}

// facts returns the metadata of an image whose content and snapshot are on this node, or ErrNotFound if either is
// missing.
func (r *Runtime) facts(ctx context.Context, ref, dgst, platform string) (*imageFacts, error) {
	n, err := named(ref)
	if err != nil {
		return nil, err
	}
	d, err := digest.Parse(dgst)
	if err != nil {
		return nil, permanent("image %s: digest %q: %v", ref, dgst, err)
	}
	key := imageKey{dgst, platformName(platform)}
	r.mu.Lock()
	known := r.images[key]
	r.mu.Unlock()
	record := pinned(n, d)
	if known != nil && known.record == record {
		return known, nil
	}
	match, err := matcher(platform)
	if err != nil {
		return nil, err
	}
	missing := func(err error) error {
		if errdefs.IsNotFound(err) {
			return withKind(runtime.ErrNotFound, "image %s (%s, %s) is not on this node", reference.FamiliarString(n), dgst, platformName(platform))
		}
		return wrap(err, "inspect image %s", reference.FamiliarString(n))
	}
	desc, err := r.descriptor(ctx, d)
	if err != nil {
		return nil, missing(err)
	}
	store := r.client.ContentStore()
	img, chain, err := readConfig(ctx, store, desc, match)
	if err != nil {
		if no := noPlatform(ctx, store, desc, n, platform, match); no != nil {
			return nil, no
		}
		return nil, missing(err)
	}
	if err := img.checkPlatform(desc, n, platform, match); err != nil {
		return nil, err
	}
	if _, err := r.client.SnapshotService(r.o.Snapshotter).Stat(ctx, chain); err != nil {
		return nil, missing(err)
	}
	if err := r.record(ctx, n, d); err != nil {
		return nil, err
	}
	unsynced, err := r.ensureIntact(ctx, desc, match)
	if err != nil {
		return nil, missing(err)
	}
	go r.syncLayers(unsynced, syncDelay)
	f := &imageFacts{key: key, record: record, chain: chain, id: img.id, config: img.facts()}
	r.mu.Lock()
	r.images[key] = f
	r.mu.Unlock()
	return f, nil
}

// forget drops the cached metadata of an image whose snapshot is gone.
func (r *Runtime) forget(img *imageFacts) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.images[img.key] == img {
		delete(r.images, img.key)
	}
}

// users reads the image's user lists, once.
func (r *Runtime) users(ctx context.Context, img *imageFacts) (*userFiles, error) {
	r.mu.Lock()
	u := img.users
	r.mu.Unlock()
	if u != nil {
		return u, nil
	}
	err := r.withImage(ctx, img.chain, func(root string) (err error) {
		u, err = imageUsers(root)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the users of image %s: %w", img.record, err)
	}
	r.mu.Lock()
	img.users = u
	r.mu.Unlock()
	return u, nil
}

// imageFile is the configuration file of an image. OCI's own type lacks the health check.
type imageFile struct {
	id          string            // its digest
	annotations map[string]string // of its manifest

	ocispec.Platform
	RootFS ocispec.RootFS `json:"rootfs"`
	Config struct {
		ocispec.ImageConfig
		Shell       []string
		Healthcheck *struct {
			Test          []string
			Interval      time.Duration // nanoseconds in the file
			Timeout       time.Duration
			StartPeriod   time.Duration
			StartInterval time.Duration
			Retries       int
		}
	} `json:"config"`
}

// readConfig reads the configuration of the image that the descriptor leads to, for the platform, and names the snapshot of its layers.
func readConfig(ctx context.Context, from content.Provider, desc ocispec.Descriptor, match platforms.MatchComparer) (*imageFile, string, error) {
	m, err := images.Manifest(ctx, from, desc, match)
	if err != nil {
		return nil, "", err
	}
	raw, err := content.ReadBlob(ctx, from, m.Config)
	if err != nil {
		return nil, "", err
	}
	f := imageFile{id: m.Config.Digest.String(), annotations: m.Annotations}
	if err := json.Unmarshal(raw, &f); err != nil {
		return nil, "", permanent("invalid image configuration: %v", err)
	}
	if len(f.RootFS.DiffIDs) == 0 {
		return nil, "", permanent("the image has no layers")
	}
	return &f, identity.ChainID(f.RootFS.DiffIDs).String(), nil
}

// checkPlatform returns an error if the image is for another platform. As in Docker, an index that offers the platform
// is trusted, because cross-builds often leave another architecture in the configuration.
func (f *imageFile) checkPlatform(top ocispec.Descriptor, n reference.Named, platform string, match platforms.MatchComparer) error {
	if images.IsIndexType(top.MediaType) || match.Match(f.Platform) {
		return nil
	}
	return permanent("image %s is for %s, not for %s", reference.FamiliarString(n), platforms.Format(f.Platform), platformName(platform))
}

// version prefers the annotation, which no image inherits. Ubuntu's label is that of the base image.
func (f *imageFile) version() string {
	label := f.Config.Labels[ocispec.AnnotationVersion]
	if f.Config.Labels[ocispec.AnnotationRefName] == "ubuntu" && ubuntuRelease.MatchString(label) {
		label = ""
	}
	return cmp.Or(f.annotations[ocispec.AnnotationVersion], label)
}

// ubuntuRelease tells the inherited label from an application's own, beside which the name stays ubuntu.
var ubuntuRelease = regexp.MustCompile(`^\d\d\.(04|10)$`)

func (f *imageFile) facts() runtime.ImageConfig {
	c := runtime.ImageConfig{
		User: f.Config.User, Entrypoint: f.Config.Entrypoint, Cmd: f.Config.Cmd, Env: f.Config.Env, WorkingDir: f.Config.WorkingDir,
		StopSignal: f.Config.StopSignal,
		Shell:      f.Config.Shell,
		Volumes:    slices.Sorted(maps.Keys(f.Config.Volumes)),
		Ports:      slices.Sorted(maps.Keys(f.Config.ExposedPorts)),
		Version:    f.version(),
		Source:     cmp.Or(f.annotations[ocispec.AnnotationSource], f.Config.Labels[ocispec.AnnotationSource]),
	}
	for i, p := range c.Ports {
		if !strings.Contains(p, "/") {
			c.Ports[i] = p + "/tcp"
		}
	}
	if h := f.Config.Healthcheck; h != nil && len(h.Test) > 0 && h.Test[0] != "NONE" {
		c.Health = &manifest.Health{
			Test: h.Test, Interval: manifest.Duration(h.Interval), Timeout: manifest.Duration(h.Timeout),
			StartPeriod: manifest.Duration(h.StartPeriod), StartInterval: manifest.Duration(h.StartInterval), Retries: h.Retries,
		}
	}
	return c
}

// removeImages removes image records. The last deletion waits until containerd has garbage-collected their content.
func (r *Runtime) removeImages(ctx context.Context, list []images.Image) error {
	list = slices.Clone(list)
	slices.SortFunc(list, func(a, b images.Image) int { return cmp.Compare(a.Name, b.Name) })
	for i, rec := range list {
		var opts []images.DeleteOpt
		if i == len(list)-1 {
			opts = append(opts, images.SynchronousDelete())
		}
		if err := r.client.ImageService().Delete(ctx, rec.Name, opts...); err != nil && !errdefs.IsNotFound(err) {
			return wrap(err, "remove image %s", rec.Name)
		}
		r.mu.Lock()
		maps.DeleteFunc(r.images, func(k imageKey, _ *imageFacts) bool { return k.digest == rec.Target.Digest.String() })
		r.mu.Unlock()
	}
	return nil
}

// removeContent removes all content of our namespace.
func (r *Runtime) removeContent(ctx context.Context) error {
	store := r.client.ContentStore()
	var all []digest.Digest
	err := store.Walk(ctx, func(info content.Info) error {
		all = append(all, info.Digest)
		return nil
	})
	if err != nil {
		return wrap(err, "list content")
	}
	for _, d := range all {
		if err := store.Delete(ctx, d); err != nil && !errdefs.IsNotFound(err) {
			return wrap(err, "remove content %s", d)
		}
	}
	partial, err := store.ListStatuses(ctx)
	if err != nil {
		return wrap(err, "list unfinished content")
	}
	for _, s := range partial {
		if err := store.Abort(ctx, s.Ref); err != nil && !errdefs.IsNotFound(err) {
			return wrap(err, "remove unfinished content %s", s.Ref)
		}
	}
	return nil
}

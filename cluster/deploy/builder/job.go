package builder

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// pollInterval paces the waits for files, for buildkitd and for log output.
const pollInterval = 50 * time.Millisecond

// job is one attempt to build an image.
type job struct {
	*builder
	name      string
	record    builds.Build
	service   *manifest.Service
	container *manifest.Container
	log       *buildLog
	hidden    manifest.Redactor
	keptBases map[string]string // the digests to build on again, by reference
	basesLock sync.Mutex        // guards record.Bases
	results   map[string]layout // by manifest.Build.Service
}

// build returns the digest of the image, which is then in the node's image store.
func (j *job) build(ctx context.Context) (digest string, err error) {
	ctx = runtime.PullAs(ctx, team.ScopeOfStack(j.View(), j.record.Stack))
	c := j.container
	if known := j.record.Digest; known != "" {
		if _, err := j.cfg.Images.Local(ctx, c.Image+"@"+known, j.record.Platform); err == nil {
			return known, nil
		}
	}
	if j.log, err = createLog(j.logFile(j.name), j.mask); err != nil {
		return "", err
	}
	defer func() { j.log.close(err) }()
	j.Logger.Info("building an image", "stack", j.record.Stack, "service", c.Name, "revision", j.record.Revision)
	limit := cmp.Or(c.Builds[0].Timeout, manifest.DefaultBuildTimeout)
	ctx, cancel := context.WithTimeout(ctx, limit.Std())
	defer cancel()
	defer Cleanup(j.cfg)
	diskErr := make(chan error)
	go func() {
		err := watchDisk(ctx, j.cfg.Dir, minFreeSpace)
		cancel()
		diskErr <- err
	}()
	digest, err = j.runSteps(ctx)
	cancel()
	if full := <-diskErr; full != nil && err != nil {
		return "", errors.Join(full, os.RemoveAll(j.cacheDir()))
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("%w after %s (raise `x-gitops: buildTimeout` if it needs longer)", errTimeout, limit)
	}
	return digest, err
}

func (j *job) cacheDir() string { return filepath.Join(j.stackDir(j.record.Stack), "cache") }

func (j *job) runSteps(ctx context.Context) (string, error) {
	j.keptBases = j.record.Bases
	j.results, j.record.Bases = map[string]layout{}, map[string]string{}
	for i := range j.container.Builds {
		step, dir := &j.container.Builds[i], filepath.Join(j.cfg.workDir(), strconv.Itoa(i))
		if err := j.runStep(ctx, step, dir); err != nil {
			return "", err
		}
		result, err := readLayout(filepath.Join(dir, "image"))
		if err != nil {
			return "", err
		}
		j.results[step.Service] = result
	}
	image := j.results[""]
	_, err := j.cfg.Images.Take(ctx, j.container.Image, image.digest, j.record.Platform, image.open)
	return image.digest, err
}

// runStep runs one Dockerfile and leaves the result in dir/image.
func (j *job) runStep(ctx context.Context, step *manifest.Build, dir string) error {
	for _, d := range []string{dir, j.cfg.socketDir(), j.cfg.secretDir()} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return err
		}
	}
	secrets, err := j.writeSecrets(step)
	if err != nil {
		return err
	}
	inputs, err := j.writeInputs(ctx, step, dir)
	if err != nil {
		return fmt.Errorf("prepare the build context: %w", err)
	}
	images := newMirror(step.BaseImages, j.cfg.Images, func(ref string) (string, error) {
		digest, err := j.resolveBase(ctx, ref, step.Pull)
		if err == nil {
			j.basesLock.Lock()
			defer j.basesLock.Unlock()
			j.record.Bases[ref] = digest
		}
		return digest, err
	})
	if err := os.WriteFile(filepath.Join(dir, "policy.json"), images.sourcePolicy(), 0o600); err != nil {
		return err
	}
	args := slices.Concat([]string{
		"build", "--frontend=dockerfile.v0", "--progress=plain", "--opt=platform=" + j.record.Platform,
		"--source-policy-file=policy.json", "--output=type=oci,tar=false,dest=image",
	}, inputs, secrets)
	return j.withDaemon(ctx, step, images, func(ctx context.Context, box sandbox) error {
		return j.buildctl(ctx, dir, append(args, optionFlags(step, box)...)...)
	})
}

// resolveBase fetches the digest that the record keeps for a base image, or else the one that its tag has now.
func (j *job) resolveBase(ctx context.Context, ref string, mustPull bool) (string, error) {
	isKept := j.keptBases[ref] != "" && !mustPull && !strings.Contains(ref, "@")
	if isKept {
		if digest, err := j.fetchBaseImage(ctx, ref+"@"+j.keptBases[ref], false); err == nil {
			return digest, nil
		}
	}
	return j.fetchBaseImage(ctx, ref, mustPull)
}

// fetchBaseImage also fetches the image for this server's platform, on which cross-compilers run.
func (j *job) fetchBaseImage(ctx context.Context, ref string, mustPull bool) (string, error) {
	var policy string
	if mustPull {
		policy = manifest.PullAlways
	}
	img, err := j.Worker.FetchImage(ctx, ref, j.record.Platform, policy)
	if self, _ := j.View().Nodes.Get(j.ID); self.Value.Platform != j.record.Platform {
		if native, nativeErr := j.Worker.FetchImage(ctx, ref, "", policy); nativeErr == nil {
			return native.Digest, nil
		}
	}
	return img.Digest, err
}

func optionFlags(b *manifest.Build, box sandbox) (flags []string) {
	gateway := cmp.Or(box.resolver, netip.AddrFrom4([4]byte{127, 0, 0, 1})) // the node is its sandboxes' resolver
	hosts := strings.ReplaceAll(strings.Join(b.ExtraHosts, ","), "=host-gateway", "="+gateway.String())
	for _, name := range state.Keys(b.Args) {
		flags = append(flags, "--opt=build-arg:"+name+"="+b.Args[name])
	}
	for _, name := range state.Keys(b.Labels) {
		flags = append(flags, "--opt=label:"+name+"="+b.Labels[name])
	}
	var ulimits []string
	for _, u := range b.Ulimits {
		ulimits = append(ulimits, fmt.Sprintf("%s=%d:%d", u.Name, u.Soft, u.Hard))
	}
	for _, option := range []struct {
		isSet bool
		flag  string
	}{
		{b.Target != "", "--opt=target=" + b.Target},
		{b.NoCache, "--no-cache"},
		{len(b.NoCacheStages) > 0, "--opt=no-cache=" + strings.Join(b.NoCacheStages, ",")},
		{hosts != "", "--opt=add-hosts=" + hosts},
		{len(ulimits) > 0, "--opt=ulimit=" + strings.Join(ulimits, ",")},
		{b.ShmSize > 0, fmt.Sprintf("--opt=shm-size=%d", int64(b.ShmSize))},
		{b.Network != "", "--opt=force-network-mode=" + b.Network},
		{b.Network == "host", "--allow=network.host"},
		{b.Privileged, "--allow=security.insecure"},
	} {
		if option.isSet {
			flags = append(flags, option.flag)
		}
	}
	return flags
}

// writeSecrets unseals the build's secrets into memory and returns their flags.
func (j *job) writeSecrets(b *manifest.Build) (flags []string, err error) {
	for name, value := range b.Args {
		if manifest.Sensitive("env."+name) || j.service.MaskValues(value) != value {
			j.hide(value)
		}
	}
	for i, id := range state.Keys(b.Secrets) {
		e, ok := j.View().Secrets.Get(b.Secrets[id])
		if !ok {
			return nil, fmt.Errorf("secret %s is not set (run `gitopsctl secret set %[1]s`, "+
				"then `gitopsctl build retry %s`)", b.Secrets[id], j.record.Stack)
		}
		value, err := j.Secrets.Open(e.Value)
		if err != nil {
			return nil, err
		}
		j.hide(string(value))
		file := filepath.Join(j.cfg.secretDir(), strconv.Itoa(i))
		if err := os.WriteFile(file, value, 0o600); err != nil {
			return nil, err
		}
		flags = append(flags, "--secret=id="+id+",src="+file)
	}
	return flags, nil
}

// writeInputs writes the Dockerfile and the contexts below dir and returns their flags.
func (j *job) writeInputs(ctx context.Context, b *manifest.Build, dir string) ([]string, error) {
	flags := []string{"--local=dockerfile=dockerfile"}
	listings := map[string]string{"context": b.Context}
	for i, name := range state.Keys(b.Contexts) {
		id, option := "context"+strconv.Itoa(i), "--opt=context:"+name+"="
		switch c := b.Contexts[name]; {
		case c.Image != "":
			flags = append(flags, option+"docker-image://"+c.Image)
		case c.Service != "":
			from := j.results[c.Service]
			flags = append(flags, "--oci-layout="+id+"="+from.dir, option+"oci-layout://"+id+"@"+from.digest)
		default:
			listings[id], flags = c.Digest, append(flags, option+"local:"+id)
		}
	}
	if err := j.awaitBlobs(ctx, slices.Collect(maps.Values(listings))); err != nil {
		return nil, err
	}
	files := []manifest.ListingEntry{{Path: "dockerfile/Dockerfile", Digest: b.Dockerfile}}
	for id, digest := range listings {
		entries, err := j.Blobs.ReadListing(digest)
		if err != nil {
			return nil, err
		}
		if err := os.Mkdir(filepath.Join(dir, id), 0o755); err != nil {
			return nil, err
		}
		for _, e := range entries {
			e.Path = path.Join(id, e.Path)
			files = append(files, e)
		}
		flags = append(flags, "--local="+id+"="+id)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	for _, e := range files {
		if err := j.writeEntry(ctx, root, e); err != nil {
			return nil, err
		}
	}
	// The context is already filtered, possibly by another file than its own .dockerignore.
	return flags, root.WriteFile("dockerfile/Dockerfile.dockerignore", []byte("#\n"), 0o644)
}

// writeEntry writes a file with the modes of a Git checkout, whatever the umask.
func (j *job) writeEntry(ctx context.Context, root *os.Root, e manifest.ListingEntry) error {
	err := root.MkdirAll(path.Dir(e.Path), 0o755)
	for dir := path.Dir(e.Path); dir != "." && err == nil; dir = path.Dir(dir) {
		err = root.Chmod(dir, 0o755)
	}
	if err != nil {
		return err
	}
	if e.Link != "" {
		return root.Symlink(e.Link, e.Path)
	}
	if err := j.awaitBlobs(ctx, []string{e.Digest}); err != nil {
		return err
	}
	in, err := j.Blobs.Open(e.Digest)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := root.Create(e.Path)
	if err != nil {
		return err
	}
	mode := os.FileMode(0o644)
	if e.Exec {
		mode = 0o755
	}
	_, err = io.Copy(out, in)
	if err == nil {
		err = out.Chmod(mode)
	}
	return errors.Join(err, out.Close())
}

// awaitBlobs waits for replication, which brings the files of every spec to every server.
func (j *job) awaitBlobs(ctx context.Context, digests []string) error {
	return pollUntil(ctx, func() bool { return len(j.Blobs.Missing(digests)) == 0 })
}

func pollUntil(ctx context.Context, done func() bool) error {
	for ctx.Err() == nil && !done() {
		ctxtime.Sleep(ctx, pollInterval)
	}
	return ctx.Err()
}

// layout is an image in an OCI layout directory.
type layout struct{ dir, digest string }

func readLayout(dir string) (layout, error) {
	var index struct{ Manifests []struct{ Digest string } }
	data, err := os.ReadFile(filepath.Join(dir, "index.json"))
	if err != nil || json.Unmarshal(data, &index) != nil || len(index.Manifests) == 0 {
		return layout{}, errors.New("buildctl wrote no image; upgrade BuildKit")
	}
	return layout{dir, index.Manifests[0].Digest}, nil
}

func (l layout) open(_ context.Context, digest string) (io.ReadCloser, int64, error) {
	if !blob.Valid(digest) {
		return nil, 0, fmt.Errorf("invalid digest %.80q", digest)
	}
	file := filepath.Join(l.dir, "blobs", strings.Replace(digest, ":", "/", 1))
	info, err := os.Stat(file)
	if err != nil {
		return nil, 0, err
	}
	f, err := os.Open(file)
	return f, info.Size(), err
}

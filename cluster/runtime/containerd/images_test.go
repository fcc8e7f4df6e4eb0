package containerd

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/opencontainers/go-digest"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/fixtures/kit/image"
	"github.com/gitopsd/gitopsd/fixtures/kit/registry"
)

const password = "canary-secret-7f3a"

func writeFile(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.json")
	writeTo(t, file, content)
	return file
}

func writeTo(t *testing.T, file, content string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (n *node) push(host string, spec image.Spec) (ref string, img *image.Image) {
	n.t.Helper()
	img, err := image.Build(n.ctx, spec)
	n.must(err)
	ref, err = img.Push(n.ctx, host, &image.Login{Username: "robot", Password: password})
	n.must(err)
	return ref, img
}

func TestPullIsByDigestWithCredentialsAndOnce(t *testing.T) {
	n := newNode(t)
	reg, host := registry.Start(t, registry.Options{Username: "robot", Password: password})
	ref, img := n.push(host, image.Spec{Name: "team/web:1", Bare: true})
	reg.ResetCounts()

	_, err := n.Resolve(n.ctx, ref, "")
	if !errors.Is(err, runtime.ErrImageDenied) || !strings.Contains(err.Error(), "docker login "+host) {
		t.Errorf("without a login: %v", err)
	}
	n.creds.files = []string{"/no/such/file", writeFile(t, fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, host,
		base64.StdEncoding.EncodeToString([]byte("robot:"+password))))}
	digest, err := n.Resolve(n.ctx, ref, "")
	n.must(err)
	if digest != img.Digest() {
		t.Errorf("resolved to %s, want %s", digest, img.Digest())
	}
	if _, err := n.Local(n.ctx, ref, ""); !errors.Is(err, runtime.ErrNotFound) {
		t.Errorf("before the pull: %v", err)
	}
	reg.ResetCounts()
	n.all(8, func(int) error {
		_, err := n.Ensure(n.ctx, ref, digest, "")
		return err
	})
	for _, asked := range reg.Counts().ManifestRefs {
		if strings.HasSuffix(asked, ":1") {
			t.Errorf("pulled %s: by tag", asked)
		}
	}
	first := reg.Counts()
	if first.Blobs > 4 { // configuration and layer, each with a request that is refused first
		t.Errorf("8 callers made %d requests for blobs", first.Blobs)
	}
	// What is here needs no registry, neither by tag nor by digest.
	reg.Fail(registry.Unavailable)
	for _, r := range []string{ref, ref + "@" + digest} {
		local, err := n.Local(n.ctx, r, "")
		n.must(err)
		if local.Digest != digest {
			t.Errorf("%s is %s", r, local.Digest)
		}
	}
	if _, err := n.Resolve(n.ctx, ref+"@"+digest, ""); err != nil {
		t.Error("a digest was looked up:", err)
	}
	if _, err := n.Ensure(n.ctx, ref, digest, ""); err != nil {
		t.Error(err)
	}
	if now := reg.Counts(); now.Total != first.Total {
		t.Errorf("%d requests more", now.Total-first.Total)
	}
	s := n.spec("app", "echo", "pulled")
	s.Image, s.Digest = ref, digest
	if out := n.output(s); out != "pulled\n" {
		t.Errorf("output %q", out)
	}
}

// What a person removes with containerd's own tools is brought again, although it was remembered.
func TestImageThatSomebodyRemoved(t *testing.T) {
	n := newNode(t)
	_, host := registry.Start(t, registry.Options{})
	ref, img := n.push(host, image.Spec{Name: "team/web:1", Bare: true})
	s := n.spec("app", "echo", "pulled")
	s.Image, s.Digest = ref, img.Digest()
	for range 2 {
		_, err := n.Ensure(n.ctx, ref, s.Digest, "")
		n.must(err)
		if out := n.output(s); !strings.HasSuffix(out, "pulled\n") {
			t.Errorf("output %q", out)
		}
		records, err := n.client.ImageService().List(n.in(n.ctx))
		n.must(err)
		for _, r := range records {
			if r.Target.Digest.String() == s.Digest {
				n.must(n.client.ImageService().Delete(n.in(n.ctx), r.Name, images.SynchronousDelete()))
			}
		}
		if err := n.Create(n.ctx, s); !errors.Is(err, runtime.ErrNotFound) {
			t.Errorf("without its image: %v", err)
		}
	}
}

func TestRegistryFailuresAreToldApart(t *testing.T) {
	n := newNode(t)
	reg, host := registry.Start(t, registry.Options{Username: "robot", Password: password})
	ref, img := n.push(host, image.Spec{Name: "team/web:1", Bare: true})
	n.creds.files = []string{writeFile(t, fmt.Sprintf(`{"auths":{"http://%s/v2/":{"username":"robot","password":%q}}}`, host, password))}
	missing := host + "/team/web:2"
	tests := []struct {
		name string
		how  registry.Failure
		ref  string
		kind error
		want string
	}{
		{"no such tag", registry.Healthy, missing, runtime.ErrImageMissing, "was not found"},
		{"no such repository", registry.Healthy, host + "/nobody/nothing:1", runtime.ErrImageMissing, "was not found"},
		{"503", registry.Unavailable, ref, runtime.ErrUnavailable, "503"},
		{"429", registry.TooMany, ref, runtime.ErrUnavailable, "rate limiting"},
		{"reset", registry.Reset, ref, runtime.ErrUnavailable, "is unreachable"},
		{"nobody listens", registry.Healthy, "127.0.0.1:1/team/web:1", runtime.ErrUnavailable, "is unreachable"},
	}
	for _, test := range tests {
		reg.Fail(test.how)
		_, err := n.Resolve(n.ctx, test.ref, "")
		if !errors.Is(err, test.kind) || !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("resolve, %s: %v, want %q and kind %q", test.name, err, test.want, test.kind)
		}
		digest := img.Digest()
		if test.how == registry.Healthy {
			digest = "sha256:" + strings.Repeat("a", 64)
		}
		_, err = n.Ensure(n.ctx, test.ref, digest, "")
		if !errors.Is(err, test.kind) {
			t.Errorf("pull, %s: %v, want kind %q", test.name, err, test.kind)
		}
		if strings.Contains(fmt.Sprint(err), password) {
			t.Errorf("%s: the error holds the password: %v", test.name, err)
		}
	}
	reg.Fail(registry.Corrupt)
	if _, err := n.Ensure(n.ctx, ref, img.Digest(), ""); err == nil || strings.Contains(err.Error(), password) {
		t.Errorf("a corrupt layer: %v", err)
	}
	reg.Fail(registry.Healthy)
	if _, err := n.Ensure(n.ctx, ref, img.Digest(), ""); err != nil {
		t.Error("after all that:", err)
	}
}

func TestPlatformThatAnImageLacks(t *testing.T) {
	n := newNode(t)
	_, host := registry.Start(t, registry.Options{})
	ref, img := n.push(host, image.Spec{Name: "team/many:1", Bare: true, Platforms: []string{"linux/amd64", "linux/arm64"}})
	_, other := n.image(workload)
	n.collect(digest.Digest(other)) // as the end of another test does
	for range 5 {
		if _, err := n.Ensure(n.ctx, ref, img.Digest(), "linux/s390x"); !errors.Is(err, runtime.ErrPermanent) ||
			!strings.Contains(err.Error(), "linux/amd64, linux/arm64") {
			t.Fatalf("an index without the platform: %v", err)
		}
	}
	if _, err := n.Ensure(n.ctx, ref, img.Digest(), ""); err != nil {
		t.Error(err)
	}
	ref, img = n.push(host, image.Spec{Name: "team/one:1", Bare: true, Platforms: []string{"linux/arm64"}})
	if _, err := n.Ensure(n.ctx, ref, img.Digest(), "linux/amd64"); !errors.Is(err, runtime.ErrPermanent) ||
		!strings.Contains(err.Error(), "linux/arm64") {
		t.Errorf("a single image for another platform: %v", err)
	}
}

func TestIndexDecidesThePlatform(t *testing.T) {
	n := newNode(t)
	_, host := registry.Start(t, registry.Options{})
	ref, img := n.push(host, image.Spec{
		Name: "team/cross:1", Bare: true, Attested: true, ConfigArch: "s390x",
		Files: map[string]image.File{"/only-here": {Content: t.Name()}},
	})
	if _, err := n.Describe(n.ctx, ref, ""); err != nil {
		t.Error(err)
	}
	if _, err := n.Ensure(n.ctx, ref, img.Digest(), ""); err != nil {
		t.Error(err)
	}
}

func TestPullEndsWithItsContext(t *testing.T) {
	n := newNode(t)
	stuck := make(chan struct{})
	silent := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-stuck:
		case <-r.Context().Done():
		}
	})}
	host := serve(t, silent)
	defer close(stuck)
	ctx, cancel := context.WithCancel(n.ctx)
	done := make(chan error, 1)
	go func() {
		_, err := n.Ensure(ctx, host+"/team/web:1", "sha256:"+strings.Repeat("a", 64), "")
		done <- err
	}()
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("error %v, want canceled", err)
	}
}

// An image that was imported on one node runs on another one that no registry gives it to.
func TestImageOfAnotherNode(t *testing.T) {
	a, b := newNode(t), newNode(t)
	ref, digest := a.image(image.Spec{Name: "lab/far:1", Env: map[string]string{"FAR": t.Name()}})
	if _, _, err := b.Content(b.ctx, digest); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("before: %v", err)
	}
	if _, _, err := b.Content(b.ctx, "../../etc/passwd"); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no digest: %v", err)
	}
	torn := func(ctx context.Context, d string) (io.ReadCloser, int64, error) {
		piece, size, err := a.Content(ctx, d)
		if err != nil {
			return nil, 0, err
		}
		return struct {
			io.Reader
			io.Closer
		}{io.MultiReader(strings.NewReader("x"), piece), piece}, size, nil
	}
	if _, err := b.Take(b.ctx, ref, digest, "", torn); !errors.Is(err, runtime.ErrUnavailable) || !strings.Contains(err.Error(), "from another node") {
		t.Errorf("other bytes than the digest's: %v", err)
	}
	b.all(4, func(int) error {
		img, err := b.Take(b.ctx, ref, digest, "", a.Content)
		if err == nil && img.Digest != digest {
			err = fmt.Errorf("took %s, want %s", img.Digest, digest)
		}
		return err
	})
	if local, err := b.Local(b.ctx, ref, ""); err != nil || local.Digest != digest {
		t.Errorf("afterwards: %+v, %v", local, err)
	}
	s := b.spec("app", "echo", "taken")
	s.Image, s.Digest = ref, digest
	if out := b.output(s); out != "taken\n" {
		t.Errorf("output %q", out)
	}
}

// `docker save NAME | gzip` is how images travel.
func TestImportOfCompressedArchives(t *testing.T) {
	n := newNode(t)
	for name, how := range map[string]compression.Compression{"gzip": compression.Gzip, "zstd": compression.Zstd} {
		img, err := image.Build(n.ctx, image.Spec{Name: "lab/" + name + ":1"})
		n.must(err)
		var archive bytes.Buffer
		w, err := compression.CompressStream(&archive, how)
		n.must(err)
		n.must(image.WriteTar(w, img))
		n.must(w.Close())
		if refs, err := n.Import(n.ctx, &archive); err != nil || !slices.Equal(refs, []string{"docker.io/lab/" + name + ":1"}) {
			t.Errorf("%s: imported %q, %v", name, refs, err)
		}
	}
}

func TestImportRefusesWhatIsNoImage(t *testing.T) {
	n := newNode(t)
	for name, r := range map[string]io.Reader{"empty": strings.NewReader(""), "text": strings.NewReader(strings.Repeat("no tar ", 500))} {
		if refs, err := n.Import(n.ctx, r); err == nil {
			t.Errorf("%s: imported %q", name, refs)
		}
	}
}

func TestRemoveImageKeepsWhatIsUsed(t *testing.T) {
	n := newNode(t)
	_, host := registry.Start(t, registry.Options{Username: "robot", Password: password})
	n.creds.files = []string{writeFile(t, fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, host, base64.StdEncoding.EncodeToString([]byte("robot:"+password))))}
	var digests, refs []string
	for _, name := range []string{"kept", "used", "idle"} {
		ref, img := n.push(host, image.Spec{Name: "team/" + name + ":1", Env: map[string]string{"NAME": name}})
		_, err := n.Ensure(n.ctx, ref, img.Digest(), "")
		n.must(err)
		refs, digests = append(refs, ref), append(digests, img.Digest())
	}
	imported, _ := n.image(image.Spec{Name: "lab/imported:1"})
	refs = append(refs, imported)
	s := n.spec("app", "sleep", "600")
	s.Image, s.Digest = refs[1], digests[1]
	n.start(s)
	here := func(want ...bool) {
		t.Helper()
		for i, ref := range refs {
			img, err := n.Local(n.ctx, ref, "")
			if (err == nil) != want[i] {
				t.Errorf("%s: %v, want it here: %v", ref, err, want[i])
			}
			if img.Imported != (ref == imported) {
				t.Errorf("%s: it was imported: %v", ref, img.Imported)
			}
		}
	}
	if isGone, err := n.RemoveImage(n.ctx, digests[1]); err != nil || isGone {
		t.Errorf("the image of a container was removed: %v, %v", isGone, err)
	}
	here(true, true, true, true)
	if isGone, err := n.RemoveImage(n.ctx, digests[2]); err != nil || !isGone {
		t.Errorf("an unused image was kept: %v, %v", isGone, err)
	}
	here(true, true, false, true)
	n.must(n.Remove(n.ctx, "app"))
	n.start(func() runtime.ContainerSpec { s.ID = "again"; return s }())
}

func TestLogins(t *testing.T) {
	auth := base64.StdEncoding.EncodeToString([]byte("u:p:with:colons"))
	tests := []struct{ name, file, host, user, password, fails string }{
		{"by host", `{"auths":{"r.example":{"auth":"` + auth + `"}}}`, "r.example", "u", "p:with:colons", ""},
		{"by url", `{"auths":{"https://r.example/v1/":{"auth":"` + auth + `"}}}`, "r.example", "u", "p:with:colons", ""},
		{"with a port", `{"auths":{"r.example:5000":{"auth":"` + auth + `"}}}`, "r.example:5000", "u", "p:with:colons", ""},
		{"another port", `{"auths":{"r.example:5000":{"auth":"` + auth + `"}}}`, "r.example", "", "", ""},
		{"docker hub", `{"auths":{"https://index.docker.io/v1/":{"auth":"` + auth + `"}}}`, "registry-1.docker.io", "u", "p:with:colons", ""},
		{"token", `{"auths":{"r.example":{"identitytoken":"t"}}}`, "r.example", "", "t", ""},
		{"another host", `{"auths":{"r.example.evil":{"auth":"` + auth + `"}}}`, "r.example", "", "", ""},
		{"no base64", `{"auths":{"r.example":{"auth":"` + password + `"}}}`, "r.example", "", "", "log in again"},
		{"no JSON", `{"auths": "` + password, "r.example", "", "", "config.json"},
		{"evil helper", `{"credHelpers":{"r.example":"../../bin/sh"}}`, "r.example", "", "", "invalid credential helper name"},
		{"missing helper", `{"credHelpers":{"r.example":"no-such-helper"}}`, "r.example", "", "", "docker-credential-no-such-helper"},
		{"missing default helper", `{"credsStore":"no-such-helper"}`, "r.example", "", "", ""},
	}
	for _, test := range tests {
		c := &credentials{files: []string{writeFile(t, test.file)}}
		user, secret, err := (&Runtime{creds: c}).resolver(t.Context()).credentials(test.host)
		if user != test.user || secret != test.password || test.fails == "" && err != nil {
			t.Errorf("%s: %q %q %v", test.name, user, secret, err)
		}
		if test.fails != "" && (err == nil || !strings.Contains(err.Error(), test.fails) || strings.Contains(err.Error(), password)) {
			t.Errorf("%s: error %v", test.name, err)
		}
	}
}

// What the cluster knows counts where the node's own files say nothing, under all names that a registry has.
func TestLoginsOfTheCluster(t *testing.T) {
	own := writeFile(t, `{"auths":{"own.example":{"username":"own","password":"o"}}}`)
	c := &credentials{files: []string{own}, logins: func(registry string) ([]byte, error) {
		switch registry {
		case "broken.example":
			return nil, errors.New("it can't be opened")
		case "own.example", "r.example":
			return []byte(`{"auths":{"` + registry + `":{"username":"all","password":"` + password + `"}}}`), nil
		case "docker.io":
			return []byte(`{"auths":{"docker.io":{"identitytoken":"t"}}}`), nil
		}
		return nil, nil
	}}
	for host, want := range map[string]string{"own.example": "own o", "r.example": "all " + password, "registry-1.docker.io": " t", "other.example": " "} {
		if user, secret, err := (&Runtime{creds: c}).resolver(t.Context()).credentials(host); err != nil || user+" "+secret != want {
			t.Errorf("%s: %q %q %v", host, user, secret, err)
		}
	}
	if _, _, err := (&Runtime{creds: c}).resolver(t.Context()).credentials("broken.example"); err == nil || !strings.Contains(err.Error(), "broken.example") {
		t.Errorf("a login that can't be read: %v", err)
	}
	if got := c.redact("said " + password); strings.Contains(got, password) {
		t.Errorf("told: %s", got)
	}
}

func TestFlightsAreShared(t *testing.T) {
	var f flights
	var runs atomic.Int32
	release := make(chan struct{})
	joined := make(chan struct{}, 4)
	work := func(context.Context) error {
		runs.Add(1)
		<-release
		return errors.New("done")
	}
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			joined <- struct{}{}
			if err := f.do(t.Context(), "k", work); err == nil || err.Error() != "done" {
				t.Error(err)
			}
		})
	}
	for range 4 {
		<-joined
	}
	close(release)
	wg.Wait()
	if runs.Load() > 4 || runs.Load() < 1 {
		t.Errorf("%d runs", runs.Load())
	}
	// One that leaves does not end the work of another; the last one does.
	started, ended := make(chan struct{}), make(chan struct{})
	slow := func(ctx context.Context) error {
		close(started)
		<-ctx.Done()
		close(ended)
		return ctx.Err()
	}
	one, leaveOne := context.WithCancel(t.Context())
	two, leaveTwo := context.WithCancel(t.Context())
	left := make(chan error, 2)
	go func() { left <- f.do(one, "s", slow) }()
	<-started
	go func() { left <- f.do(two, "s", slow) }()
	for waiting := 0; waiting < 2; {
		f.mu.Lock()
		waiting = f.active["s"].waiting
		f.mu.Unlock()
	}
	leaveOne()
	if err := <-left; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	select {
	case <-ended:
		t.Fatal("the work ended although somebody waits")
	default:
	}
	leaveTwo()
	<-ended
	<-left
}

// What an image is can be asked of its registry. Nothing of it comes to the node, and no layer is read.
func TestDescribeAsksForDocumentsOnly(t *testing.T) {
	n := newNode(t)
	reg, host := registry.Start(t, registry.Options{Username: "robot", Password: password})
	ref, img := n.push(host, image.Spec{Name: "team/far:1", Bare: true, User: "1000:1000", Platforms: []string{"linux/amd64", "linux/arm64"}})
	if _, err := n.Describe(n.ctx, ref, ""); !errors.Is(err, runtime.ErrImageDenied) || !strings.Contains(err.Error(), "docker login "+host) {
		t.Errorf("without a login: %v", err)
	}
	n.creds.files = []string{writeFile(t, fmt.Sprintf(`{"auths":{%q:{"username":"robot","password":%q}}}`, host, password))}
	for _, ref := range []string{ref, ref + "@" + img.Digest()} {
		reg.ResetCounts()
		got, err := n.Describe(n.ctx, ref, "linux/arm64")
		n.must(err)
		if got.Digest != img.Digest() || got.Config.User != "1000:1000" {
			t.Errorf("%s is described as %+v, want the digest %s", ref, got, img.Digest())
		}
		if c := reg.Counts(); c.Blobs-c.Unauthorized > 1 {
			t.Errorf("%d blobs were asked for, want the configuration alone", c.Blobs)
		}
	}
	if _, err := n.Local(n.ctx, ref, ""); !errors.Is(err, runtime.ErrNotFound) {
		t.Errorf("after it was described: %v", err)
	}
	if _, err := n.descriptor(n.in(n.ctx), digest.Digest(img.Digest())); err == nil {
		t.Error("its index is on the node")
	}
	if _, err := n.Describe(n.ctx, ref, "linux/s390x"); !errors.Is(err, runtime.ErrPermanent) || !strings.Contains(err.Error(), "linux/amd64, linux/arm64") {
		t.Errorf("a platform that it lacks: %v", err)
	}
	reg.Fail(registry.Corrupt)
	if _, err := n.Describe(n.ctx, ref, ""); !errors.Is(err, runtime.ErrUnavailable) || !strings.Contains(err.Error(), "does not match its digest") {
		t.Errorf("a configuration that is not what its digest says: %v", err)
	}
	reg.Fail(registry.Unavailable)
	if _, err := n.Describe(n.ctx, ref, ""); !errors.Is(err, runtime.ErrUnavailable) || !strings.Contains(err.Error(), "look up image "+ref+": registry "+host) {
		t.Errorf("a registry that is down: %v", err)
	}
	if _, err := n.Describe(n.ctx, host+"/team/nothing:1", ""); !errors.Is(err, runtime.ErrUnavailable) {
		t.Errorf("a registry that is down: %v", err)
	}
	reg.Fail(registry.Healthy)
	if _, err := n.Describe(n.ctx, host+"/team/nothing:1", ""); !errors.Is(err, runtime.ErrImageMissing) || strings.Contains(err.Error(), password) {
		t.Errorf("no such image: %v", err)
	}
	ref, _ = n.push(host, image.Spec{Name: "team/arm:1", Bare: true, Platforms: []string{"linux/arm64"}})
	if _, err := n.Describe(n.ctx, ref, "linux/amd64"); !errors.Is(err, runtime.ErrPermanent) || !strings.Contains(err.Error(), "is for linux/arm64") {
		t.Errorf("a single image for another platform: %v", err)
	}
}

// What an image runs on is asked of its registry in two requests, and in three where it has no index. Attestations are no platforms, and a larger processor runs what
// is made for the smaller one.
func TestPlatformsOfAnImage(t *testing.T) {
	n := newNode(t)
	reg, host := registry.Start(t, registry.Options{})
	program, err := image.Workload(n.ctx, "") // nothing of it runs
	n.must(err)
	for _, test := range []struct {
		spec     image.Spec
		want     string
		requests int
	}{
		{image.Spec{Name: "team/many:1", Platforms: []string{"linux/arm64/v8", "linux/amd64"}}, "linux/amd64 linux/arm64", 2},
		{image.Spec{Name: "team/attested:1", Platforms: []string{"linux/amd64", "linux/arm64"}, Attested: true}, "linux/amd64 linux/arm64", 2},
		{image.Spec{Name: "team/attested-one:1", Platforms: []string{"linux/arm64"}, Attested: true}, "linux/arm64", 2},
		{image.Spec{Name: "team/single:1", Platforms: []string{"linux/arm64"}}, "linux/arm64", 3},
		{image.Spec{Name: "team/small:1", Platforms: []string{"linux/arm/v7"}, Program: program}, "linux/arm linux/arm64", 3},
		{image.Spec{Name: "team/old:1", Platforms: []string{"linux/386"}, Program: program}, "linux/386 linux/amd64", 3},
	} {
		test.spec.Bare = true
		ref, img := n.push(host, test.spec)
		for _, ref := range []string{ref, ref + "@" + img.Digest()} {
			reg.ResetCounts()
			has, err := n.Platforms(n.ctx, ref)
			if got := strings.Join(has, " "); err != nil || got != test.want {
				t.Errorf("%s runs on %q, want %q: %v", ref, got, test.want, err)
			}
			if c := reg.Counts(); c.Total > test.requests {
				t.Errorf("%s: %d requests, want %d", ref, c.Total, test.requests)
			}
		}
		if _, err := n.Local(n.ctx, ref, ""); !errors.Is(err, runtime.ErrNotFound) {
			t.Errorf("%s is on the node: %v", ref, err)
		}
	}
	if _, err := n.Platforms(n.ctx, host+"/team/nothing:1"); !errors.Is(err, runtime.ErrImageMissing) {
		t.Errorf("no such image: %v", err)
	}
	reg.Fail(registry.Unavailable)
	if _, err := n.Platforms(n.ctx, host+"/team/many:1"); !errors.Is(err, runtime.ErrUnavailable) {
		t.Errorf("a registry that is down: %v", err)
	}
}

package admission

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var (
	oldDigest = "sha256:" + strings.Repeat("a", 64)
	newDigest = "sha256:" + strings.Repeat("b", 64)
)

// comparison is a node that stores the running image, and a registry that has the next one under every other name.
type comparison struct {
	runtime.Images
	t         *testing.T
	rv        *Reviewer
	now       time.Time
	old, next runtime.ImageConfig
	tagged    string // the digest of every tag
	failure   error  // of Describe

	mu        sync.Mutex
	described []string
}

func newComparison(t *testing.T, old, next runtime.ImageConfig) *comparison {
	c := &comparison{t: t, old: old, next: next, tagged: newDigest, now: time.Unix(1e9, 0)}
	c.rv = NewReviewer(emptyState{}, Config{Images: c, Now: func() time.Time { return c.now }})
	return c
}

func (c *comparison) Local(_ context.Context, ref, _ string) (runtime.Image, error) {
	switch {
	case strings.HasSuffix(ref, oldDigest):
		return runtime.Image{Config: c.old}, nil
	case strings.HasSuffix(ref, strings.Repeat("c", 64)):
		return runtime.Image{Config: runtime.ImageConfig{User: "of another repository"}}, nil
	}
	return runtime.Image{}, runtime.ErrNotFound
}

func (c *comparison) Resolve(context.Context, string, string) (string, error) { return c.tagged, nil }

func (c *comparison) Describe(ctx context.Context, ref, _ string) (runtime.Image, error) {
	if runtime.Puller(ctx) != (team.Scope{Source: "home", Stack: "shop"}) {
		c.t.Errorf("%s is requested without the stack's login", ref)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.described = append(c.described, ref)
	return runtime.Image{Config: c.next}, c.failure
}

// plan returns the step that replaces a container, whose last update was down for 12 seconds.
func (c *comparison) plan(old, next manifest.Container) plan.Step {
	c.t.Helper()
	old.Name, next.Name = "web", "web"
	running := manifest.Service{Name: "web", Containers: []manifest.Container{old}}
	hash := manifest.Hash(&running)
	fork := state.Fork(state.New().View())
	if _, err := fork.Try(c.now, []state.Item{{
		state.Set(hash, state.Spec{Service: running}),
		state.Set(hash+"/web", state.Image{Digest: oldDigest}),
		state.Set("shop/web", state.Service{Target: hash, LastDownSeconds: 12}),
	}}); err != nil {
		c.t.Fatal(err)
	}
	stack := manifest.Stack{Name: "shop", Services: []manifest.Service{{Name: "web", Containers: []manifest.Container{next}}}}
	steps := []plan.Step{{Action: plan.ActReplace, Stack: "shop", Service: "web"}}
	c.rv.addImageChanges(c.t.Context(), fork.View(), &manifest.Bundle{Source: "home", Stacks: []manifest.Stack{stack}}, steps)
	if unknown := (api.Preview{Steps: steps}).Unknowns(); len(unknown) > 0 {
		c.t.Errorf("the comparison holds a merge: %v", unknown)
	}
	return steps[0]
}

// bump returns the text about the change of an image.
func (c *comparison) bump(old, next string) (text string) {
	c.t.Helper()
	for _, image := range c.plan(manifest.Container{Image: old}, manifest.Container{Image: next}).Images {
		text += strings.ReplaceAll(image.Text, "`", "")
	}
	return text
}

func TestPlanNamesTheVersionBehindATag(t *testing.T) {
	const digest = ", digest bbbbbbbbbbbb"
	for _, c := range [][5]string{
		{"app:latest@" + oldDigest, "app:latest@" + newDigest, "2.3.1", "2.5.0", "app:latest, version 2.3.1 to 2.5.0" + digest},
		{"app", "app@" + newDigest, "", "2.5.0", "app, version unknown to 2.5.0" + digest},
		{"app:2.3", "app:2.5", "v2.3.1", "v2.5.0", "app:2.3 to app:2.5, version v2.3.1 to v2.5.0" + digest},
		{"app:2.3", "app:latest", "2.3.1", "", "app:2.3 to app:latest" + digest},
		{"app:2.3", "app:latest@" + oldDigest, "2.3.1", "", "app:2.3 to app:latest, the same image"},
		{"app:2.3", "app:2.3", "2.3.1", "2.5.0", ""},
		// These labels come from the base image.
		{"app:2.3.1", "app:2.5.0", "22.04", "24.04", "app:2.3.1 to app:2.5.0" + digest},
		{"app:16", "app:17", "22.04", "24.04", "app:16 to app:17" + digest},
		{"app:beta", "app:stable", "24.04", "24.04", "app:beta to app:stable" + digest},
	} {
		old, next := runtime.ImageConfig{Version: c[2]}, runtime.ImageConfig{Version: c[3]}
		if got := newComparison(t, old, next).bump(c[0], c[1]); got != c[4] {
			t.Errorf("got %q, want %q", got, c[4])
		}
	}
}

func TestPlanComparesATagThatIsAlwaysPulledOnlyIfItHasMoved(t *testing.T) {
	old := manifest.Container{Image: "app", PullPolicy: manifest.PullAlways}
	next := old
	next.WorkingDir = "/other"
	for digest, want := range map[string]int{oldDigest: 0, newDigest: 1} {
		c := newComparison(t, runtime.ImageConfig{}, runtime.ImageConfig{})
		c.tagged = digest
		if got := c.plan(old, next).Images; len(got) != want {
			t.Errorf("%.10s: %v", digest, got)
		}
	}
}

func TestPlanNamesWhatAnImageChanges(t *testing.T) {
	check := func(test string) *manifest.Health { return &manifest.Health{Test: []string{"CMD", test}} }
	old := runtime.ImageConfig{Volumes: []string{"/data", "/logs/"}, Ports: []string{"80/tcp"}, Cmd: []string{"a"}}
	next := runtime.ImageConfig{
		User: "1000", Volumes: []string{"/config", "/logs"}, Ports: []string{"8080/tcp"},
		Cmd: []string{"secret"}, Env: []string{"KEY=secret"}, Health: check("secret"),
	}
	overriding := manifest.Container{
		User: "7", Command: &[]string{"own"}, Health: check("own"), Mounts: []manifest.Mount{{Target: "/config"}, {Target: "/data"}},
	}
	const ports = "exposes `8080/tcp`; it no longer exposes `80/tcp`"
	for want, c := range map[string]manifest.Container{
		"runs as user `1000` instead of `root`; it declares the volume `/config`; it no longer declares the volume `/data`; " +
			"it " + ports + "; it changes its entrypoint or command; it changes its health check": {},
		ports: overriding,
	} {
		before, after := c, c
		before.Image, after.Image = "app:1", "app:2"
		s := newComparison(t, old, next).plan(before, after)
		warning := state.Reason{ID: api.ReasonImageChanged, Message: "The new image of shop/web " + want}
		if len(s.Warnings) != 1 || s.Warnings[0] != warning || strings.Contains(fmt.Sprint(s), "secret") {
			t.Errorf("got %+v, want %q", s, want)
		}
	}
	root := newComparison(t, runtime.ImageConfig{}, runtime.ImageConfig{User: "0:0"})
	if s := root.plan(manifest.Container{Image: "app:1"}, manifest.Container{Image: "app:2"}); len(s.Warnings) > 0 {
		t.Errorf("another spelling of root: %v", s.Warnings)
	}
}

func TestPlanReadsNoImageOfAnotherRepository(t *testing.T) {
	c := newComparison(t, runtime.ImageConfig{}, runtime.ImageConfig{})
	c.failure = errors.New("text from the host")
	if got := c.bump("app:1", "team/private:1"); got != "app:1 to team/private:1, not compared" || len(c.described) > 0 {
		t.Errorf("got %q after the requests %v", got, c.described)
	}
	if got := c.bump("app:1", "app:1@sha256:"+strings.Repeat("c", 64)); got != "app:1, not compared yet" {
		t.Errorf("the digest of another image on the node: %q", got)
	}
}

func TestLabelsAreShortAndHaveNoLogin(t *testing.T) {
	for label, want := range map[string]string{
		"https://github.com/acme/app.git#main:docker":  "github.com/acme/app",
		"git@github.com:acme/app.git":                  "github.com:acme/app",
		"https://ci:se#c@ret@git.example.org/a/?key=x": "git.example.org/a",
		strings.Repeat("x", 200):                       strings.Repeat("x", 150) + "…",
	} {
		if got := cleanSource(label); got != want {
			t.Errorf("%s: got %q, want %q", label, got, want)
		}
	}
	if got, want := quoteLabel("`"+strings.Repeat("x", 99)), "`'"+strings.Repeat("x", 59)+"…`"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// planThirty plans thirty pull requests at once, and returns how many of them were compared.
func (c *comparison) planThirty(repository string) (compared int) {
	texts := make([]string, 30)
	var done sync.WaitGroup
	for i := range texts {
		done.Go(func() { texts[i] = c.bump(repository+":1", fmt.Sprintf("%s:2@sha256:%064d", repository, i)) })
	}
	done.Wait()
	return len(texts) - strings.Count(strings.Join(texts, "\n"), "not compared yet")
}

func TestPlanningAgainDescribesNoImageTwice(t *testing.T) {
	c := newComparison(t, runtime.ImageConfig{}, runtime.ImageConfig{})
	for range 3 {
		if compared := c.planThirty("registry.example.org/app"); compared != 30 || len(c.described) != 30 {
			t.Fatalf("%d were compared with %d requests", compared, len(c.described))
		}
	}
}

func TestPlansStayWithinTheLimitOfDockerHub(t *testing.T) {
	c := newComparison(t, runtime.ImageConfig{}, runtime.ImageConfig{})
	expect := func(after time.Duration, want, requests int) {
		t.Helper()
		c.now = c.now.Add(after)
		c.described = nil
		if compared := c.planThirty("app"); compared != want || len(c.described) != requests {
			t.Errorf("%d were compared with %d requests, want %d with %d", compared, len(c.described), want, requests)
		}
	}
	c.failure = runtime.ErrUnavailable
	expect(0, 0, 15)
	c.failure = nil
	expect(time.Minute, 15, 15) // the same images
	expect(hubWindow-time.Second, 15, 0)
	c.failure = runtime.ErrRateLimited
	expect(time.Second, 15, 1)
	c.failure = nil
	expect(hubWindow-time.Second, 15, 0)
	expect(time.Second, 30, 15)
}

func TestOnlyAHealthCheckMeasuresDowntime(t *testing.T) {
	check := &manifest.Health{Test: []string{"CMD", "true"}}
	for name, c := range map[string]struct {
		container manifest.Container
		inImage   *manifest.Health
		want      time.Duration
	}{
		"none":      {},
		"own":       {container: manifest.Container{Health: check}, want: 12 * time.Second},
		"probe":     {container: manifest.Container{Probe: &manifest.Probe{}}, want: 12 * time.Second},
		"inherited": {inImage: check, want: 12 * time.Second},
		"disabled":  {container: manifest.Container{Health: &manifest.Health{Disabled: true}}, inImage: check},
	} {
		c.container.Image = "app:1"
		s := newComparison(t, runtime.ImageConfig{Health: c.inImage}, runtime.ImageConfig{}).plan(c.container, c.container)
		if s.LastDown.Std() != c.want {
			t.Errorf("%s: got %s", name, s.LastDown)
		}
	}
}

// A comparison of each pair of ports would not end within the timeout of the tests.
func TestImagesWithManyPortsAreCompared(t *testing.T) {
	var ports []string
	for i := range 400_000 {
		ports = append(ports, fmt.Sprint(i, "/udp"))
	}
	image := func(ports []string) *comparedImage {
		return &comparedImage{Container: &manifest.Container{}, config: runtime.ImageConfig{Ports: ports}}
	}
	if got := strings.Join(compareConfigs(image(ports[1:]), image(ports)), "; "); got != "exposes `0/udp`" {
		t.Errorf("got %q", got)
	}
}

package render_test

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/fixtures/conform/reader"
	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/kubernetes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

func commitTree(t *testing.T, files map[string]string) render.Options {
	t.Helper()
	root, tree := t.TempDir(), fstest.MapFS{}
	for name, text := range files {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	if err := os.CopyFS(root, tree); err != nil {
		t.Fatal(err)
	}
	hash, err := reader.Hashes(root)
	if err != nil {
		t.Fatal(err)
	}
	return render.Options{
		Readers: []render.Reader{compose.Reader{}, kubernetes.Manifests}, Root: root, Hash: hash, Cache: &render.Cache{},
		Revision: manifest.Revision{Ref: "v1.2", Commit: strings.Repeat("a", 40)}, Tag: "v1.2",
	}
}

func TestCommitVariables(t *testing.T) {
	const file = "shop/compose.yaml"
	web := func(tag, more string) string { return "services: {web: {image: 'web:" + tag + "'" + more + "}}" }
	pod := "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: web, image: 'web:${GITOPS_TAG}'}]}}"
	for name, c := range map[string]struct {
		files      map[string]string
		want       string // the image's tag, and the value of GITOPS_TAG in the container
		usesCommit bool
	}{
		"commit":         {map[string]string{file: web("${GITOPS_COMMIT:?}", "")}, strings.Repeat("a", 40), true},
		"short":          {map[string]string{file: web("${GITOPS_COMMIT_SHORT:-dev}", "")}, "aaaaaaa", true},
		"tag":            {map[string]string{file: web("$GITOPS_TAG", "")}, "v1.2", true},
		"passed on":      {map[string]string{file: web("x", ", environment: [GITOPS_TAG]")}, "xv1.2", true},
		"through .env":   {map[string]string{file: web("${T}", ""), "shop/.env": "T=${GITOPS_TAG}"}, "v1.2", true},
		"in an env_file": {map[string]string{file: web("x", ", env_file: e"), "shop/e": "GITOPS_TAG=$GITOPS_COMMIT_SHORT"}, "xaaaaaaa", true},
		"not in env_file: .env": {
			map[string]string{file: web("${GITOPS_COMMIT_SHORT}", ", env_file: .env"), "shop/.env": "A=1"}, "aaaaaaa", true,
		},
		"only a comment": {map[string]string{file: web("x", "") + " # ${GITOPS_COMMIT}"}, "x", false},
		"own in .env": {
			map[string]string{file: web("${GITOPS_TAG}${T}", ""), "shop/.env": "GITOPS_TAG=own\nT=$GITOPS_TAG"}, "ownown", false,
		},
		"through gitops.yaml": {
			map[string]string{file: web("${T}", ""), "gitops.yaml": "vars: {T: 'x-${GITOPS_TAG}'}"}, "x-v1.2", true,
		},
		"own in gitops.yaml": {map[string]string{file: web("$GITOPS_TAG", ""), "gitops.yaml": "vars: {GITOPS_TAG: own}"}, "own", false},
		"Kubernetes": {map[string]string{
			"shop/pod.yaml": pod, "gitops.yaml": "stacks: [{name: shop, format: kubernetes, files: [shop/pod.yaml], substitute: true}]",
		}, "v1.2", true},
	} {
		b := rendertest.Load(t, commitTree(t, c.files))
		if len(b.Stacks) != 1 || strings.Contains(rendertest.Problems(b), "GITOPS_") {
			t.Errorf("%s: %s", name, rendertest.Problems(b))
			continue
		}
		main := b.Stacks[0].Services[0].Main()
		_, tag, _ := strings.Cut(main.Image, ":")
		if got := tag + main.Env["GITOPS_TAG"]; got != c.want || b.Found[0].UsesCommit != c.usesCommit {
			t.Errorf("%s: got %s, want %s; it uses the commit: %t", name, got, c.want, b.Found[0].UsesCommit)
		}
	}
}

func TestNewCommitChangesOnlyServicesThatUseIt(t *testing.T) {
	o := commitTree(t, map[string]string{
		"shop/compose.yaml": "services: {db: {image: db}, web: {image: 'web:${GITOPS_COMMIT_SHORT}'}}",
		"blog/compose.yaml": "services: {web: {image: blog}}",
	})
	before := rendertest.Load(t, o).Stacks[1]
	o.Revision.Commit = strings.Repeat("b", 40)
	after := rendertest.Load(t, o).Stacks[1]
	rendertest.Load(t, o)
	if image := after.Service("web").Main().Image; !strings.HasSuffix(image, ":bbbbbbb") {
		t.Errorf("the image is %s", image)
	}
	if manifest.Hash(before.Service("db")) != manifest.Hash(after.Service("db")) {
		t.Error("db has changed")
	}
	if got, want := o.Cache.Stats(), (render.CacheStats{Rendered: 3, Reused: 3}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestTagOfABranchIsUnset(t *testing.T) {
	o := commitTree(t, map[string]string{"shop/compose.yaml": "services: {web: {image: 'web:${GITOPS_TAG:?}'}}"})
	o.Tag = ""
	if problems := rendertest.Problems(rendertest.Load(t, o)); !strings.Contains(problems, "[variable-required]") {
		t.Errorf("the problems are %s", problems)
	}
}

func TestImagesThatAreNamedAfterTheTag(t *testing.T) {
	b := rendertest.Load(t, commitTree(t, map[string]string{
		"blog/compose.yaml": "services: {db: {image: db}, web: {image: 'web:$GITOPS_TAG', env_file: $GITOPS_TAG.env}}",
		"blog/v1.2.env":     "A=1",
		"shop/compose.yaml": "services: {db: {image: 'db:v1.2'}, job: {image: 'job:$GITOPS_COMMIT'}, web: {image: 'web:$GITOPS_TAG'}}",
	}))
	for _, found := range b.Found {
		if got := strings.Join(found.TaggedImages, " "); got != "docker.io/library/web:v1.2" {
			t.Errorf("%s: got %q", found.Name, got)
		}
	}
}

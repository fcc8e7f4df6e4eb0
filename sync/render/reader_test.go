package render_test

import (
	"context"
	"fmt"
	"os"
	"path"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/fixtures/conform/reader"
	"github.com/gitopsd/gitopsd/fixtures/conform/reader/linefile"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

var bothFormats = []render.Reader{compose.Reader{}, linefile.Reader{}}

// newTree returns the options for a tree with one Compose stack, one of line files, and a directory with both.
func newTree(t *testing.T, readers []render.Reader) render.Options {
	t.Helper()
	root := t.TempDir()
	err := os.CopyFS(root, fstest.MapFS{
		"blog/compose.yaml": {Data: []byte("services: {web: {image: blog}}")},
		"shop/stack.lines":  {Data: []byte("service web shop")},
		"shop/eu.lines":     {Data: []byte("service cache eu")},
		"both/compose.yaml": {Data: []byte("services: {web: {image: from-compose}}")},
		"both/stack.lines":  {Data: []byte("service web from-lines")},
		"___/stack.lines":   {Data: []byte("service web unnamed")},
	})
	if err != nil {
		t.Fatal(err)
	}
	hash, err := reader.Hashes(root)
	if err != nil {
		t.Fatal(err)
	}
	return render.Options{Readers: readers, Root: root, Cluster: "eu", Hash: hash, Cache: &render.Cache{}}
}

// summary loads a tree, and lists the found stacks, the rendered images and the problems.
func summary(t *testing.T, o render.Options, settings string) string {
	t.Helper()
	o.Settings = []byte(settings)
	b, err := render.Load(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	var found, images []string
	for _, f := range b.Found {
		found = append(found, f.Name)
	}
	for _, s := range b.Stacks {
		for _, svc := range s.Services {
			images = append(images, strings.TrimSuffix(path.Base(svc.Main().Image), ":latest"))
		}
	}
	return fmt.Sprint(found, images, b.Problems)
}

// The cases share one cache, so they also show that a result is not reused for another format.
func TestEntrySelectsTheFormat(t *testing.T) {
	o := newTree(t, bothFormats)
	for _, c := range []struct{ entry, want string }{
		{"", "[blog both] [blog from-compose] []"},
		{"{path: shop, format: lines}", "[blog both shop] [blog from-compose shop] []"},
		{"{name: store, files: [shop/eu.lines], format: lines}", "[blog both store] [blog from-compose eu] []"},
		{"{path: shop, format: lines, clusters: {eu: {files: [eu.lines]}}}",
			"[blog both shop] [blog from-compose eu shop] []"},
		{"{path: both}", "[blog both] [blog from-compose] []"},
		{"{path: both, format: lines}",
			"[blog both] [blog from-lines] [both/compose.yaml: notice: this Compose file is not"},
		{"{name: both, format: compose}", "[blog both] [blog from-compose] []"},
		{"{path: gone, format: lines}", `[blog both gone] [blog from-compose] [gitops.yaml:1: error: path "gone"`},
		{"{path: blog, format: lines}", `gitops.yaml:1: error: directory "blog" has no stack.lines file`},
		{"{path: ___, format: lines}",
			`[___ blog both] [blog from-compose] [gitops.yaml:1: error: invalid stack name "___"`},
		{"{name: blog, format: lines}", "[] [gitops.yaml:1: error: stacks[0] has format lines, which is not discovered"},
		{"{path: shop, format: helm}", `[] [gitops.yaml:1: error: stacks[0].format is "helm"; use one of compose, lines`},
	} {
		if got := summary(t, o, "stacks: ["+c.entry+"]"); !strings.Contains(got, c.want) {
			t.Errorf("%s:\n got %s\nwant %s", c.entry, got, c.want)
		}
	}
}

func TestFormatIsUnknownWithOneReader(t *testing.T) {
	got := summary(t, newTree(t, bothFormats[:1]), "stacks: [{path: blog, format: compose}]")
	if !strings.Contains(got, "unknown key stacks[0].format;") || strings.Count(got, "format") != 1 {
		t.Errorf("got %s", got)
	}
}

// otherDefault is a default format that finds only the stack in both.
type otherDefault struct{ compose.Reader }

func (otherDefault) Format() render.Format { return render.Format{Name: "other", Title: "Other"} }

func (otherDefault) IsStackFile(*render.Tree, string) bool { return false }

func (r otherDefault) Detect(dir render.Dir) ([]string, *manifest.Problem) {
	if dir.Path != "both" {
		return nil, nil
	}
	return r.Reader.Detect(dir)
}

func TestCacheKeyHasTheDefaultFormat(t *testing.T) {
	o := newTree(t, bothFormats)
	summary(t, o, "")
	o.Readers = []render.Reader{otherDefault{}}
	if got := summary(t, o, ""); got != "[both] [from-compose] []" || o.Cache.Stats().Reused > 0 {
		t.Errorf("got %s, %+v", got, o.Cache.Stats())
	}
}

// careless renames its stack, and returns neither a stack nor an error.
type careless struct{ linefile.Reader }

func (careless) Read(_ context.Context, _ *render.Input, out *render.Result) {
	out.Found.Name, out.IsNotAStack = "renamed", true
}

func TestCarelessReaderCannotPrune(t *testing.T) {
	got := summary(t, newTree(t, []render.Reader{compose.Reader{}, careless{}}), "stacks: [{path: shop, format: lines}]")
	if !strings.HasPrefix(got, "[blog both shop] [blog from-compose] [shop/stack.lines: error: the lines reader") {
		t.Errorf("got %s", got)
	}
}

func TestSurveyCoversAllFormats(t *testing.T) {
	o := newTree(t, bothFormats)
	o.Settings = []byte("stacks: [{path: shop, format: lines}]")
	stacks, problems, err := render.Survey(t.Context(), o)
	if err != nil || len(problems) > 0 || len(stacks) != 3 || stacks[0].Name != "shop" || stacks[0].Stack == nil {
		t.Errorf("got %+v, %v, %v", stacks, problems, err)
	}
}

func TestInvalidListsOfReaders(t *testing.T) {
	for _, readers := range [][]render.Reader{nil, {linefile.Reader{}}, {compose.Reader{}, compose.Reader{}}} {
		if _, err := render.Load(t.Context(), newTree(t, readers)); !strings.Contains(fmt.Sprint(err), "Options.Readers") {
			t.Errorf("%v: got %v", readers, err)
		}
	}
}

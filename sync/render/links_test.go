package render_test

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// The source's path is "on", where the stack blog stays as it is.
func TestLinkedDirectories(t *testing.T) {
	const kept, gone, both = "[blog wiki] 1 ", "[blog] 1 ", "[blog wiki] 2 []"
	for name, c := range map[string]struct{ dir, link, target, deployed, settings, want, advice string }{
		"new":              {"off/wiki", "wiki", "../off/wiki", "", "", gone + "[notice on/wiki]", `{path: "wiki"}`},
		"new, below":       {"off/wiki", "all", "../off", "", "", gone + "[notice on/all]", `{path: "all/wiki"}`},
		"deployed":         {"off/v2", "wiki", "../off/v2", "on/wiki", "", kept + "[error on/wiki]", `{name: wiki, path: "wiki"}`},
		"advice followed":  {"off/v2", "wiki", "../off/v2", "on/wiki", `stacks: [{name: wiki, path: "wiki"}]`, both, ""},
		"with files":       {"off/v2", "wiki", "../off/v2", "on/wiki", "stacks: [{files: [wiki/compose.yaml]}]", both, ""},
		"with settings":    {"off/v2", "wiki", "../off/v2", "on/wiki", "stacks: [{name: wiki}]", kept + "[error on/gitops.yaml notice on/wiki]", ""},
		"listed":           {"off/v2", "wiki", "../off/v2", "on/wiki", "nodes: {n1: {stacks: [blog, wiki]}}", kept + "[warn on/gitops.yaml error on/wiki]", ""},
		"parent is a link": {"off/wiki", "all", "../off", "on/all/wiki", "", kept + "[error on/all]", `path: "all/wiki"`},
		"deleted below":    {"off/shop", "all", "../off", "on/all/wiki", "", gone + "[notice on/all]", ""},
		"broken":           {"off/wiki", "wiki", "../of/wiki", "on/wiki", "", kept + "[error on/wiki]", "correct the link"},
		"excluded":         {"off/wiki", "wiki", "../off/wiki", "on/wiki", "exclude: [wiki]", gone + "[]", ""},
		"current version":  {"on/v2", "current", "v2", "", "", "[blog v2] 2 []", ""},
		"renamed":          {"on/docs", "wiki", "docs", "on/wiki", "", "[blog docs] 2 []", ""},
		"moved elsewhere":  {"on/new/wiki", "wiki", "../assets", "on/wiki", "", both, ""},
		"no stack":         {"off/wiki", "blog/static", "../../assets", "", "", gone + "[]", ""},
	} {
		stack := &fstest.MapFile{Data: []byte("services: {web: {image: a}}")}
		o := render.Options{Readers: bothFormats[:1], Root: t.TempDir(), Path: "on", Values: &manifest.Values{}}
		if c.deployed != "" {
			o.Values.Deployed = func() []manifest.DeployedStack { return []manifest.DeployedStack{{Name: "wiki", Dir: c.deployed}} }
		}
		err := os.CopyFS(o.Root, fstest.MapFS{
			"on/blog/compose.yaml": stack, c.dir + "/compose.yaml": stack, "assets/logo": {},
			"on/gitops.yaml": {Data: []byte(c.settings)},
			"on/" + c.link:   {Mode: fs.ModeSymlink, Data: []byte(c.target)},
		})
		if err != nil {
			t.Fatal(err)
		}
		b, err := render.Load(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		var found, problems []string
		for _, f := range b.Found {
			found = append(found, f.Name)
		}
		for _, p := range b.Problems {
			problems = append(problems, fmt.Sprint(p.Severity, " ", p.File))
		}
		if got := fmt.Sprint(found, len(b.Stacks), problems); got != c.want || !strings.Contains(fmt.Sprint(b.Problems), c.advice) {
			t.Errorf("%s: got %s, want %s with %s\n%v", name, got, c.want, c.advice, b.Problems)
		}
	}
}

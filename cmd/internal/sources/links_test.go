package sources

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
)

func TestLinksOfASourceWithAPath(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, repo.Files{
		"gitops.yaml": "discover: false", "enabled/inside": repo.Link + "/a", "elsewhere": repo.Link + "/a",
	})
	f.commit(idleStack("enabled/shop", ""))
	f.commit(idleStack("enabled/wiki", ""))
	f.source.Name = "site"
	f.source.Path = "enabled"
	f.addSource()
	expect := func(dir, text string) {
		t.Helper()
		f.operate(api.Operation{Kind: api.OpSync, Source: "site"})
		f.until("the stack in "+dir+" with "+text, func() bool {
			e, _ := f.node.View().Stacks.Get("wiki")
			s := e.Value
			return s.Applied != nil && !s.Removing && s.Dir == dir && strings.Contains(fmt.Sprint(s), text)
		})
	}
	expect("enabled/wiki", "")
	if e, _ := f.node.View().Sources.Get("site"); len(e.Value.Problems) != 1 || e.Value.Problems[0].File != "enabled/inside" {
		t.Errorf("got %v, want only the link inside the path", e.Value.Problems)
	}

	f.repo.Apply(repo.Change{Replace: true, Files: repo.Files{
		"gitops.yaml": "discover: false", "enabled/wiki": repo.Link + "../available/wiki",
		"enabled/shop/compose.yaml":   idleStack("a", "")["a/compose.yaml"],
		"available/wiki/compose.yaml": idleStack("a", "")["a/compose.yaml"],
	}})
	const entry = `{name: wiki, path: "wiki"}`
	expect("enabled/wiki", entry)
	f.commit(idleStack("enabled/blog", ""))
	expect("enabled/wiki", entry)
	f.commit(repo.Files{"enabled/gitops.yaml": "stacks: [" + entry + "]"})
	expect("available/wiki", "")
}

package accept_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	readOnlyConf = `volumes: ["./conf:/conf:ro"]`
	writableConf = `volumes: ["./conf:/conf"]`
)

// shopIgnoring returns a stack with a committed directory conf, and a .gitignore in dir.
func shopIgnoring(keys, dir, patterns string) map[string]string {
	files := shopWith(keys)
	maps.Copy(files, map[string]string{"shop/conf/site.conf": "", "shop/conf/lib/lib.php": "", dir + "/.gitignore": patterns})
	return files
}

func TestIgnoredFileHoldsOnce(t *testing.T) {
	for name, c := range map[string]struct {
		keys, dir, patterns string
		isHeld              bool
	}{
		"path at the root":            {readOnlyConf, ".", "shop/conf/login.conf\nshop/conf/users\n", true},
		"path in the stack":           {readOnlyConf, "shop", "/conf/users", true},
		"BOM and CRLF":                {readOnlyConf, "shop", "\uFEFFconf/users\r\n", true},
		"bare name in the mount":      {readOnlyConf, "shop/conf", "users", true},
		"generated configuration":     {writableConf, "shop", "conf/ip_bans.yaml", true},
		"env file of no service":      {readOnlyConf, "shop/conf", ".env", true},
		"bare names above":            {readOnlyConf, ".", ".DS_Store\n.env\n*.key\nusers", false},
		"the same, mounting all":      {`volumes: [".:/app:ro"]`, ".", ".DS_Store\n.env\n*.key", false},
		"wildcards":                   {readOnlyConf, "shop", "conf/*.key\nconf/user?\n**/conf/users", false},
		"vendored library":            {readOnlyConf, "shop/conf/lib", "composer.lock\n/tests/config.xml", false},
		"files of tools":              {readOnlyConf, "shop/conf", ".DS_Store\n.idea\nnode_modules\nerror.log", false},
		"directory":                   {readOnlyConf, "shop/conf", "cache/", false},
		"comment and exception":       {readOnlyConf, "shop/conf", "#a\nusers\n!users", false},
		"committed anyway":            {readOnlyConf, "shop/conf", "site.conf", false},
		"outside the mount":           {readOnlyConf, "shop", "other/users\nconfig/users", false},
		"state of the program":        {writableConf, "shop/conf", "state\napp.db", false},
		"logins in a writable mount":  {writableConf, ".", "shop/conf/passwd", true},
		"leftovers of a build":        {readOnlyConf, "shop/conf", "dist\nbuild\ncoverage\n.cache\npackage-lock.json\n.env.local\nTODO.md", false},
		"directories without a slash": {readOnlyConf, ".", "shop/conf/cache\nshop/conf/data\nshop/conf/tmp", false},
		"env file of the stack":       {`volumes: [".:/app:ro"]`, "shop", ".env", false},
		"data of the stack":           {`volumes: [".:/app:ro", "./data:/data"]`, "shop", "data", false},
		"covered by another mount":    {readOnlyConf + ", tmpfs: /conf/run", "shop/conf", "run", false},
	} {
		for _, isNew := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "/new=", isNew), func(t *testing.T) {
				w, run := world.ThreeNodes(t)
				if !isNew {
					pushFiles(w, "c1", shopWith("init: true"))
					run("settle", "")
				}
				pushFiles(w, "c2", shopIgnoring(c.keys, c.dir, c.patterns))
				if got := heldStacks(w); got != map[bool]string{true: "shop:input.missing"}[c.isHeld] {
					t.Fatalf("held are %q", got)
				}
				if c.isHeld {
					approveHold(w, "shop")
					pushFiles(w, "c2", shopIgnoring(c.keys, c.dir, c.patterns))
				}
				for _, commit := range []string{"c3", "c4"} {
					run("settle", "")
					pushFiles(w, commit, shopIgnoring("hostname: "+commit+", "+c.keys, c.dir, c.patterns))
					if got := heldStacks(w); got != "" {
						t.Errorf("%s holds %q", commit, got)
					}
				}
			})
		}
	}
}

func TestStoredFileEndsItsHold(t *testing.T) {
	for _, keys := range []string{
		readOnlyConf, writableConf, `volumes: ["./conf/login.conf:/login.conf"]`, `volumes: ["./conf/login.conf:/login.conf:ro"]`,
	} {
		for _, isApproved := range []bool{false, true} {
			w, run := world.ThreeNodes(t)
			files := shopIgnoring(keys, "shop", "conf/login.conf")
			pushFiles(w, "c1", files)
			if heldStacks(w) == "" {
				t.Fatalf("%s is not held", keys)
			}
			if isApproved {
				approveHold(w, "shop")
				pushFiles(w, "c1", files)
				run("settle", "")
			}
			pushFiles(w, "c1", files, manifest.NewStoredFile("shop", "conf/login.conf", []byte("x"), 0o644))
			if got := heldStacks(w); got != "" {
				t.Errorf("%s, approved before: %t: held are %q", keys, isApproved, got)
			}
		}
	}
}

func TestIgnoredFileOnANodeHoldsNothing(t *testing.T) {
	w, run := world.ThreeNodes(t)
	pushFiles(w, "c1", shopIgnoring(writableConf, "shop/conf", ""))
	run("settle", "")
	written := volumes.WrittenFiles{Stack: "shop", Source: "conf", Files: []string{volumes.WrittenFileID("conf/ip_bans.yaml")}}
	for node := range w.View().Nodes.All() {
		w.Put(volumes.Written.OnNode(node).Set(volumes.WrittenName("shop", "conf"), written))
		break
	}
	if pushFiles(w, "c2", shopIgnoring(writableConf, "shop/conf", "ip_bans.yaml")); heldStacks(w) != "" {
		t.Errorf("held are %q", heldStacks(w))
	}
	if pushFiles(w, "c3", shopIgnoring(writableConf, "shop/conf", "ip_bans.yaml\nsecrets.yaml")); heldStacks(w) == "" {
		t.Error("a file that no node has holds nothing")
	}
}

func TestUpgradeHoldsNoStackForAnIgnoredFile(t *testing.T) {
	w, run := world.ThreeNodes(t)
	pushFiles(w, "c1", shopIgnoring(readOnlyConf, ".", "")) // it records nothing, like release 0.12.0
	run("settle", "")
	source, _ := w.View().Sources.Get("fleet")
	source.Value.Reading = 6
	w.Put(state.Put("fleet", source.Version, source.Value))
	for i, keys := range []string{readOnlyConf, "hostname: later, " + readOnlyConf} {
		pushFiles(w, fmt.Sprint("c", i+1), shopIgnoring(keys, ".", "shop/conf/users"))
		if run("settle", ""); strings.Contains(heldStacks(w), "shop") {
			t.Fatalf("step %d holds %s", i, heldStacks(w))
		}
	}
	if got := w.View().Sources.Ref("fleet").Value.Reading; got < compat.InputsReading {
		t.Errorf("the source stays at reading %d, so nothing would ever wait", got)
	}
}

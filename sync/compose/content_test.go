package compose

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Not parallel: it reads the allocation counter of the process.
func TestLargeMountedFilesAreStreamed(t *testing.T) {
	root := writeTree(t, map[string]string{
		"compose.yaml": webService + "    volumes: [./d:/d:ro, ./d/f:/f:ro]\n" +
			"    configs: [c]\nconfigs: {c: {file: d/f}}\n",
		"d/f": "",
	})
	load(t, Options{Root: root}) // compiles the schema
	const size = checkout.DefaultMountedFileSize + 1
	if err := os.Truncate(filepath.Join(root, "d/f"), size); err != nil {
		t.Fatal(err)
	}
	b := load(t, Options{Root: root})
	if len(b.Stacks) > 0 || !strings.Contains(problemText(b.Problems), "raise --max-file-size") {
		t.Errorf("one byte over the default limit: %v", b.Problems)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	b = load(t, Options{Root: root, Limits: Limits{MountedFileSize: size}})
	runtime.ReadMemStats(&after)
	if len(b.Stacks) != 1 {
		t.Fatal(b.Problems)
	}
	if ref := b.Blobs[checkout.Digest(make([]byte, size))]; ref.Path != "d/f" || ref.Size != size {
		t.Errorf("blob: %+v", ref)
	}
	if n := after.TotalAlloc - before.TotalAlloc; n > size/5 {
		t.Errorf("allocated %d bytes", n)
	}
}

func TestOmittedEntriesAffectOnlyStacksThatMountThem(t *testing.T) {
	t.Parallel()
	root := writeTree(t, map[string]string{
		"a/compose.yaml": webService + "    volumes: [./site:/s:ro]\n", "a/site/.gitkeep": "",
		"b/compose.yaml": webService + "    volumes: [../a/sit:/s:ro]\n", "a/sit/f": "",
	})
	for rule, stacks := range map[string]int{"tree.submodule": 1, "tree.too-large": 1, "tree.symlink": 2} {
		omitted := []manifest.Problem{{Rule: rule, File: "a/site/x"}}
		b := load(t, Options{Root: root, Hash: hasher(t, root), Omitted: omitted})
		if len(b.Stacks) != stacks || len(b.Problems) != 1 ||
			!strings.HasPrefix(problemText(b.Problems), "a/compose.yaml:4") {
			t.Errorf("%s: %d stacks, %v", rule, len(b.Stacks), b.Problems)
		}
	}
}

func TestSubmoduleThatIsNotCheckedOutFailsItsStack(t *testing.T) {
	t.Parallel()
	root := writeTree(t, map[string]string{
		".gitmodules":    "[submodule \"theme\"]\n\tpath = a/theme\n",
		"a/compose.yaml": webService + "    volumes: [./theme:/s:ro]\n",
	})
	if err := os.Mkdir(root+"/a/theme", 0o755); err != nil {
		t.Fatal(err)
	}
	if b := load(t, Options{Root: root}); len(b.Stacks) > 0 || !strings.Contains(problemText(b.Problems), "tree.submodule") {
		t.Errorf("%d stacks, %v", len(b.Stacks), b.Problems)
	}
}

func TestMountedRootKeepsDotFiles(t *testing.T) {
	t.Parallel()
	root := writeTree(t, map[string]string{"compose.yaml": webService + "    volumes: [.:/app:ro]\n", ".htaccess": ""})
	b := load(t, Options{Root: root, Source: "shop"})
	for want, m := range map[string]manifest.Mount{
		`".htaccess"`: b.Stacks[0].Services[0].Main().Mounts[0], `"htaccess"`: b.FormerMounts["shop"][0].Mount,
	} {
		if got := string(b.Blobs[m.Digest].Data); !strings.Contains(got, want) {
			t.Errorf("the listing lacks %s: %s", want, got)
		}
	}
}

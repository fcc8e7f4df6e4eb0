package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// FuzzLoad: whatever the bytes of a file are, the load ends with a bundle, tells no path of this machine, and gives the same again.
func FuzzLoad(f *testing.F) {
	for _, dir := range []string{"bad", "good"} {
		files, _ := filepath.Glob(filepath.Join("testdata", dir, "*.txtar"))
		for _, name := range files {
			data, err := os.ReadFile(name)
			if err != nil {
				f.Fatal(err)
			}
			if _, text, ok := strings.Cut(string(data), "-- compose.yaml --\n"); ok {
				text, _, _ = strings.Cut(text, "\n-- ")
				f.Add(text)
			}
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		top := t.TempDir()
		put(t, top, "outside.txt", "CANARY=leaked\n")
		put(t, top, "repo/compose.yaml", text)
		put(t, top, "repo/file", "x\n")
		o := Options{Root: filepath.Join(top, "repo"), Source: "shop", Profiles: []string{"*"}}
		b := load(t, o)
		out := problemText(b.Problems)
		if strings.Contains(out, top) {
			t.Errorf("a problem names the checkout's place:\n%s", out)
		}
		if strings.Contains(string(bundleBytes(b)), "leaked") && !strings.Contains(text, "leaked") {
			t.Errorf("a file outside of the tree was read")
		}
		if len(b.Stacks) == 0 && !manifest.HasErrors(b.Problems) {
			t.Errorf("nothing renders and no error says why:\n%s", out)
		}
		if !slices.Equal(bundleBytes(b), bundleBytes(load(t, o))) {
			t.Error("a second load differs")
		}
		for i := range b.Stacks {
			if again := manifest.Validate(&b.Stacks[i]); manifest.HasErrors(again) {
				t.Errorf("a rendered stack is not valid: %v", again)
			}
		}
	})
}

// The order in which files and keys are met does not show in the result.
func TestLoadIsDeterministic(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		names := []string{"a", "b", "c", "d", "e"}
		keys := []string{"image: x",
			"image: [bad]", "ports: [\"80:80\"]", "networks: [gone]", "volumes: [\"gone:/x\", \"./x:/y\"]", "gpus: all", "depends_on: [a]",
			"blkio_config: {weight: 10}", "restart: maybe", "environment: {A: ${A}, B: ${B:?}}"}
		write := func(order []string, lines map[string][]string) string {
			var b strings.Builder
			b.WriteString("services:\n")
			for _, n := range order {
				fmt.Fprintf(&b, "  %s:\n    labels: {a: b}\n", n)
				for _, l := range lines[n] {
					b.WriteString("    " + l + "\n")
				}
			}
			return b.String()
		}
		lines := map[string][]string{}
		for _, n := range names {
			lines[n] = rapid.SliceOfNDistinct(rapid.SampledFrom(keys),
				1, 4, func(s string) string { k, _, _ := strings.Cut(s, ":"); return k }).Draw(t, n)
		}
		dir, err := os.MkdirTemp("", "compose")
		if err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(dir)
		if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(write(names, lines)), 0o644); err != nil {
			t.Fatal(err)
		}
		first, err := Load(t.Context(), Options{Root: dir, Source: "shop"})
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			again, err := Load(t.Context(), Options{Root: dir, Source: "shop"})
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(bundleBytes(first), bundleBytes(again)) {
				t.Fatalf("two loads differ:\n%s", diff(problemText(first.Problems), problemText(again.Problems)))
			}
		}
	})
}

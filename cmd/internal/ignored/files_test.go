package ignored

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/compose"
)

// findIn commits what a .gitignore leaves of some files, and describes the files of the stack shop.
func findIn(t *testing.T, keys, patterns string, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	tree := fstest.MapFS{
		".gitignore": {Data: []byte(patterns)}, "shop/conf/site.conf": {},
		"shop/compose.yaml": {Data: []byte("services: {web: {image: a, " + keys + "}}")},
		"db/compose.yaml":   {Data: []byte("services: {db: {image: a, volumes: [./data:/data]}}")},
	}
	for name, text := range files {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	if err := os.CopyFS(root, tree); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"init", "-q"}, {"add", "-A"}} {
		if out, err := exec.Command("git", append([]string{"-C", root}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	ignored, err := List(t.Context(), root)
	if err != nil {
		t.Fatal(err)
	}
	stacks, _, err := compose.Survey(t.Context(), compose.Options{Root: root, Source: "home", Ignored: ignored})
	if err != nil || len(stacks) != 2 {
		t.Fatal(err, stacks)
	}
	found, err := Files(root, ignored, &stacks[1])
	if err != nil {
		t.Fatal(err)
	}
	var words []string
	for _, f := range found {
		if f.Obstacle != "" {
			words = append(words, f.Path+": "+f.Obstacle)
		} else {
			words = append(words, f.Set.File+"="+string(f.Set.Variables[0].FileContent()))
		}
	}
	return strings.Join(words, " ")
}

func TestFiles(t *testing.T) {
	const readOnly, writable = "volumes: [./conf:/c:ro]", "volumes: [./conf:/c]"
	for name, c := range map[string]struct{ keys, patterns, files, want string }{
		"read-only":               {readOnly, "users\ntls/", "shop/conf/users shop/conf/tls/key", "conf/tls/key=x conf/users=x"},
		"writable":                {writable, "passwd\n.storage/", "shop/conf/passwd shop/conf/.storage/auth", "conf/passwd=x"},
		"logs and databases":      {writable, "*.log\n*.db*", "shop/conf/a.log shop/conf/a.db shop/conf/a.db-wal", ""},
		"data with a placeholder": {writable, "*.json", "shop/conf/state/.gitkeep shop/conf/state/a.json shop/conf/more/b.json", ""},
		"named in a subdirectory": {writable, "shop/conf/tls/key.pem", "shop/conf/tls/key.pem", "conf/tls/key.pem=x"},
		"tools":                   {readOnly, ".DS_Store\nnode_modules", "shop/conf/.DS_Store shop/conf/node_modules/a.js", ""},
		"alone":                   {"volumes: [./a.json:/a, ./s/b:/b:ro]", "a.json\ns/", "shop/a.json shop/s/b shop/s/c", "a.json=x s/b=x"},
		"directory nobody writes": {"volumes: [./certs:/c:ro]", "certs", "shop/certs/key", "certs/key=x"},
		"data":                    {"volumes: [./data:/d, ./data/key:/k:ro, .:/app:ro]", "data", "shop/data/key", ""},
		"data of another stack":   {"volumes: [..:/all:ro]", "data\n.env", "db/data/pg db/.env shop/.env", ""},
		"data of a disabled tool": {"volumes: [./certs:/c:ro]}, acme: {image: a, profiles: [x], volumes: [./certs:/c]", "certs", "shop/certs/key", ""},
		"seed":                    {writable + ", x-gitops: {seed: [./conf]}", "passwd", "shop/conf/passwd", ""},
		"not mounted":             {readOnly, "key", "shop/key", ""},
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]string{}
			for file := range strings.FieldsSeq(c.files) {
				files[file] = "x"
			}
			if got := findIn(t, c.keys, c.patterns, files); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestFilesBeyondTheLimitsAreNamed(t *testing.T) {
	const keys, patterns = "volumes: [./conf:/c:ro]", "*.bin"
	got := findIn(t, keys, patterns, map[string]string{"shop/conf/geo.bin": strings.Repeat("x", 2<<20)})
	if !strings.HasPrefix(got, "shop/conf/geo.bin: ") || !strings.Contains(got, "host path") {
		t.Errorf("for a large file: %.200s", got)
	}
	many := map[string]string{}
	for i := range 2 * maxFiles {
		many[fmt.Sprintf("shop/conf/%03d.bin", i)] = "x"
	}
	if got := findIn(t, keys, patterns, many); strings.Count(got, "=x") != maxFiles || strings.Count(got, "host path") != 1 {
		t.Errorf("for many files: %s", got)
	}
}

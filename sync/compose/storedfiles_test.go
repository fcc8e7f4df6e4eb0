package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func storedFile(file, content string) manifest.VariableSet {
	return manifest.NewStoredFile("shop", file, []byte(content), 0o644)
}

// describeFiles lists the mounts and the secret files of all containers, and what the stack lacks.
func describeFiles(t *testing.T, o Options) string {
	t.Helper()
	b := load(t, o)
	if len(b.Stacks) != 1 {
		t.Fatal(problemText(b.Problems))
	}
	var words []string
	for _, s := range b.Stacks[0].Services {
		for _, m := range s.Main().AllMounts() {
			words = append(words, fmt.Sprintf("%s:%s", m.Kind, m.Target))
		}
		for _, use := range s.Main().Secrets {
			if how := map[bool]string{false: "=", true: "<"}[use.CopyInto != ""]; !use.HoldsValues() {
				words = append(words, fmt.Sprintf("%s%s%.6s", use.Target, how, b.Stacks[0].SecretValues[use.Secret]))
			}
		}
	}
	for _, input := range b.Found[0].Lacks {
		words = append(words, fmt.Sprintf("lacks %s %.20s", input.Kind, input.Name))
	}
	return strings.Join(words, " ")
}

func TestStoredFilesReachTheirMounts(t *testing.T) {
	for name, c := range map[string]struct{ keys, file, want string }{
		"read-only directory":  {"volumes: [./conf:/c:ro]", "conf/users", "content:/c /c/users=canary"},
		"subdirectory":         {"volumes: [./conf:/c:ro]", "conf/a/b", "content:/c /c/a/b=canary"},
		"writable directory":   {"volumes: [./conf:/c]", "conf/users", "content:/c /c/users<canary"},
		"the commit wins":      {"volumes: [./conf:/c:ro]", "conf/site.conf", "content:/c"},
		"covered":              {"volumes: [./conf:/c:ro], tmpfs: /c/a", "conf/a/b", "content:/c tmpfs:/c/a"},
		"outside the stack":    {"volumes: [../lib:/c:ro]", "../lib/key", "content:/c /c/key=canary"},
		"alone":                {"volumes: [./app.conf:/c:ro]", "app.conf", "/c=canary"},
		"alone and writable":   {"volumes: [./acme.json:/c]", "acme.json", "data:/c /c<canary"},
		"ignored directory":    {"volumes: [./certs:/c:ro]", "certs/key.pem", "content:/c /c/key.pem=canary"},
		"data directory":       {"volumes: [./data:/c]", "data/key", "data:/c"},
		"file of data":         {"volumes: [./data:/d, ./data/key:/c:ro]", "data/key", "data:/c data:/d"},
		"seed":                 {"volumes: [./conf:/c], x-gitops: {seed: [./conf]}", "conf/users", "content:/c"},
		"env file":             {"volumes: [.:/c:ro]", ".env", "content:/c"},
		"env file alone":       {"volumes: [./.env:/c:ro]", ".env", "/c=canary"},
		"env file of no stack": {"volumes: [./conf:/c:ro]", "conf/.env", "content:/c /c/.env=canary"},
	} {
		t.Run(name, func(t *testing.T) {
			o := withValues(t, map[string]string{
				"shop/compose.yaml": "services: {web: {image: a, " + c.keys + "}}", "shop/conf/site.conf": "", "lib/x": "",
			}, storedFile(c.file, "canary"))
			if got := describeFiles(t, o); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
			expectSealed(t, o)
		})
	}
}

func TestStoredFilesLeaveDeployedDataInPlace(t *testing.T) {
	o := withValues(t, map[string]string{"shop/compose.yaml": "services: {web: {image: a, volumes: [./certs:/c:ro]}}"},
		storedFile("certs/key.pem", "canary"))
	o.Values.Deployed = func() []manifest.DeployedStack {
		return []manifest.DeployedStack{{Name: "shop", Dir: "shop", DataPaths: []string{"certs"}}}
	}
	if got, want := describeFiles(t, o), "data:/c /c/key.pem=canary"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestStoredFileIsNotReportedAsLeftOut(t *testing.T) {
	o := withValues(t, map[string]string{
		"shop/compose.yaml": "services: {web: {image: a, volumes: [./conf:/c:ro]}}", "shop/.gitignore": "conf/users",
		"shop/conf/site.conf": "", "shop/conf/users": "",
	}, storedFile("conf/users", "canary"))
	o.Ignored = []string{"shop/conf/users"}
	expectSealed(t, o, "/c/users=canary", "!"+RuleIgnored)
}

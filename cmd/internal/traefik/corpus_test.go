package traefik

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var ruleLabel = regexp.MustCompile(`(?m)^[^#\n]*traefik\.http\.routers\.[^.]+\.rule`)

// TestCorpusRouters converts each third-party file that has routers, together with its repository's Traefik. It counts
// every rule label, and checks that the edit gives the file no new error.
func TestCorpusRouters(t *testing.T) {
	corpus := os.Getenv("GITOPSD_CORPUS")
	if corpus == "" {
		t.Skip("set GITOPSD_CORPUS to a directory of third-party Compose files")
	}
	files, proxies := map[string][]string{}, map[string]string{}
	total, counts := 0, map[string]int{}
	isProxy := regexp.MustCompile(`(?m)^\s*image: *['"]?traefik(:v?[23l]|['"\s])`)
	must(0, fs.WalkDir(os.DirFS(corpus), ".", func(name string, _ fs.DirEntry, err error) error {
		content, _ := os.ReadFile(filepath.Join(corpus, name))
		repo, file, _ := strings.Cut(name, "/")
		if n := len(ruleLabel.FindAll(content, -1)); n > 0 && strings.HasSuffix(name, "ml") {
			files[repo], total = append(files[repo], file), total+n
			if isProxy.Match(content) {
				proxies[name], proxies[repo] = file, file
			}
		}
		return err
	}))
	for repo, names := range files {
		for _, file := range names {
			o := compose.Options{Root: t.TempDir(), Source: "source", Profiles: []string{"*"}}
			o.Vars = map[string]string{"DOMAIN": "example.com", "APP_PORT": "8000"}
			must(0, os.CopyFS(o.Root, os.DirFS(filepath.Join(corpus, repo))))
			o.Settings = []byte("discover: false\nstacks:\n" + entry("app", file))
			if proxies[repo+"/"+file] == "" && proxies[repo] != "" {
				o.Settings = append(o.Settings, entry("proxy", proxies[repo])...)
			}
			before := errorsOf(t, o)
			result, err := Convert(t.Context(), o)
			if err != nil {
				t.Logf("%s: %v", file, err)
				continue
			}
			writeFiles(o.Root, result.Files)
			for _, message := range errorsOf(t, o) {
				if !slices.Contains(before, message) {
					t.Errorf("%s/%s has a new error: %s", repo, file, message)
				}
			}
			lines := strings.Split(string(must(os.ReadFile(filepath.Join(corpus, repo, file)))), "\n")
			for _, r := range result.Routers {
				if r.File == file && strings.Contains(lines[r.Line-1], "traefik.http.routers.") {
					if counts[r.Outcome]++; r.Outcome == Skipped {
						t.Logf("%s/%s: %s: %s", repo, file, r.Name, r.Reason)
					}
				}
			}
		}
	}
	routed, counted := counts[Converted]+counts[Closed], total-counts[Obsolete]
	t.Logf("%d of %d routers have a route, not counting those of Traefik's dashboard: %v", routed, counted, counts)
	if routed*100 < counted*90 {
		t.Error("fewer than 90% of the routers have a route")
	}
}

func entry(name, file string) string {
	return "- {name: " + name + ", path: '" + path.Dir(file) + "', files: ['" + path.Base(file) + "']}\n"
}

func errorsOf(t *testing.T, o compose.Options) (messages []string) {
	stacks, _, err := compose.Survey(t.Context(), o)
	for _, s := range must(stacks, err) {
		for _, p := range s.Problems {
			if p.Severity == manifest.Error {
				messages = append(messages, p.Message)
			}
		}
	}
	return messages
}

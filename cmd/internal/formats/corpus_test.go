//go:build acceptance

package formats_test

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cmd/internal/formats"
	"github.com/gitopsd/gitopsd/cmd/internal/onboard"
	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

func TestMain(m *testing.M) { rendertest.MainWithRenderer(m) }

// corpusCharts stands in for the chart servers, with the charts of the corpus in whatever version it has.
type corpusCharts string

func (root corpusCharts) Fetch(ctx context.Context, r render.Remote) (render.Download, error) {
	name := path.Base(r.URL + "/" + r.Name)
	dirs := []string{"bjw-s-labs__helm-charts/charts/other", "prometheus-community__helm-charts/charts", "bitnami__charts/bitnami",
		"stefanprodan__podinfo/charts"}
	if strings.Contains(r.URL, "bjw-s") {
		dirs = append([]string{"bjw-s-labs__helm-charts/charts/library"}, dirs...)
	}
	for _, dir := range dirs {
		tree, files := os.DirFS(filepath.Join(string(root), dir, name)), map[string][]byte{}
		err := fs.WalkDir(tree, ".", func(file string, e fs.DirEntry, err error) error {
			if err == nil && !e.IsDir() {
				files[file], err = fs.ReadFile(tree, file)
			}
			return err
		})
		if err != nil || r.Kind != render.RemoteChart {
			continue
		}
		if name == "app-template" { // a published chart contains its dependencies
			common, _ := root.Fetch(ctx, render.Remote{Kind: r.Kind, URL: "bjw-s/common"})
			for file, data := range common.Files {
				files["charts/common/"+file] = data
			}
		}
		return render.Download{Digest: "sha256:" + manifest.Hash(name), Files: files}, nil
	}
	return render.Download{}, errors.New("not in the corpus")
}

func readCSV(t *testing.T, file string) [][]string {
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(strings.NewReader(string(data))).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return rows[1:]
}

var (
	missingValue    = regexp.MustCompile("--env-file (\\S+) (\\S+)`")
	missingVariable = regexp.MustCompile(`uses \$\{(\w+)\}, which is not set`)
)

// loadUnit renders a unit, and stores the secrets that it asks for. It returns the first remaining error.
func loadUnit(t *testing.T, corpus, repository, entry string) *manifest.Problem {
	values := map[string]map[string]string{"": {}}
	for {
		o := render.Options{
			Readers: formats.Readers, Root: filepath.Join(corpus, repository), Source: "corpus", Fetcher: corpusCharts(corpus),
			Settings: []byte("discover: false\nstacks: [" + entry + "]\n"), Values: &manifest.Values{}, SkipDecryption: true,
		}
		before := len(manifest.Canonical(values))
		for file, set := range values {
			scope := manifest.VariableSet{VariableScope: manifest.VariableScope{File: file}}
			for name, value := range set {
				scope.Variables = append(scope.Variables, manifest.Variable{Name: name, Value: value, Plain: file == ""})
			}
			o.Values.Sets = append(o.Values.Sets, scope)
		}
		b, err := render.Load(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range b.Problems {
			if m := missingValue.FindStringSubmatch(p.Message); m != nil {
				if values[m[1]] == nil {
					values[m[1]] = map[string]string{}
				}
				values[m[1]][m[2]] = "example"
			} else if m := missingVariable.FindStringSubmatch(p.Message); m != nil {
				values[""][m[1]] = "example"
			}
		}
		if len(manifest.Canonical(values)) > before {
			continue
		}
		if i := slices.IndexFunc(b.Problems, func(p manifest.Problem) bool { return p.Severity == manifest.Error }); i >= 0 {
			return &b.Problems[i]
		}
		return nil
	}
}

// TestCorpus measures how many third-party units load without an edit. An application is a unit that Helm or Kustomize
// renders offline, and that by the corpus's own list needs nothing of the Kubernetes API.
func TestCorpus(t *testing.T) {
	corpus := os.Getenv("GITOPSD_FORMATS_CORPUS")
	if corpus == "" {
		t.Skip("GITOPSD_FORMATS_CORPUS names no directory of third-party files")
	}
	formatOf := map[string]string{}
	for _, row := range readCSV(t, filepath.Join(corpus, "index.csv")) {
		formatOf[row[0]+" "+row[2]] = row[3]
	}
	var units, loaded, applications, loadedApplications int
	causes := map[string]int{}
	for _, row := range readCSV(t, filepath.Join(corpus, "needs.csv")) {
		format, where := formatOf[row[0]+" "+row[1]], fmt.Sprintf("path: %q", row[1])
		if !slices.Contains([]string{"helm", "kustomize", "flux"}, format) {
			format = "kubernetes"
		}
		if strings.HasSuffix(row[1], ".yaml") {
			where = fmt.Sprintf("files: [%q]", row[1])
		}
		if format == "flux" { // a unit is a directory without the Kustomization that substitutes in it
			where += ", substitute: true"
		}
		problem := loadUnit(t, corpus, strings.Replace(row[0], "/", "__", 1), "{name: unit, format: "+format+", "+where+"}")
		isApplication := row[2] == "yes" && !strings.Contains(row[3], "api-")
		if units++; isApplication {
			applications++
		}
		switch {
		case problem == nil && isApplication:
			loadedApplications++
			fallthrough
		case problem == nil:
			loaded++
		default:
			causes[problem.Rule]++
			t.Logf("application=%t %s %s: %s:%d: %.400s", isApplication, row[0], row[1], problem.File, problem.Line, problem.Message)
		}
	}
	t.Logf("%d of %d applications and %d of %d units load", loadedApplications, applications, loaded, units)
	for _, rule := range slices.Sorted(maps.Keys(causes)) {
		t.Logf("%s: %d", rule, causes[rule])
	}
	if loadedApplications*100 < applications*90 {
		t.Error("fewer than 90% of the applications load")
	}
}

// proposedEntry also matches an entry that init has commented out for the user to choose.
var proposedEntry = regexp.MustCompile(`(?m)^  (?:# )?- (\{name: [^,]+, path: "?([^,"]+)"?, format: (?:helm|ku|flux).*)$`)

// entryFor returns the entry of a unit's directory or the nearest one above it, or else that of an overlay beside it.
func entryFor(settings, unit string) string {
	entries := proposedEntry.FindAllStringSubmatch(settings, -1)
	for dir := unit + "/x"; dir != "."; {
		dir = path.Dir(dir)
		if i := slices.IndexFunc(entries, func(e []string) bool { return e[2] == dir }); i >= 0 {
			return entries[i][1]
		}
	}
	parent, _, _ := strings.Cut(path.Dir(unit), "/base")
	for _, e := range entries {
		if strings.HasPrefix(e[2], parent+"/") && !strings.Contains(e[1], "files:") {
			return e[1]
		}
	}
	return ""
}

// TestCorpusWithEntriesOfInit measures the same applications with the entries that `gitopsctl init` writes.
func TestCorpusWithEntriesOfInit(t *testing.T) {
	corpus := os.Getenv("GITOPSD_FORMATS_CORPUS")
	if corpus == "" {
		t.Skip("GITOPSD_FORMATS_CORPUS names no directory of third-party files")
	}
	settings := map[string]string{}
	var applications, loaded int
	for _, row := range readCSV(t, filepath.Join(corpus, "needs.csv")) {
		if row[2] != "yes" || strings.Contains(row[3], "api-") {
			continue
		}
		repository := strings.Replace(row[0], "/", "__", 1)
		if settings[repository] == "" {
			result, err := onboard.Inspect(t.Context(), render.Options{
				Readers: formats.Readers, Root: filepath.Join(corpus, repository), Source: "corpus", Fetcher: corpusCharts(corpus),
			}, time.Time{})
			if err != nil {
				t.Fatalf("%s: %v", repository, err)
			}
			settings[repository] = result.Files[0].Content
		}
		applications++
		if entry := entryFor(settings[repository], row[1]); entry == "" {
			t.Logf("%s %s: no entry", row[0], row[1])
		} else if problem := loadUnit(t, corpus, repository, entry); problem != nil {
			t.Logf("%s %s: %s: %.400s", row[0], row[1], entry, problem)
		} else {
			loaded++
		}
	}
	t.Logf("%d of %d applications load", loaded, applications)
	if loaded*100 < applications*90 {
		t.Error("fewer than 90% of the applications load")
	}
}

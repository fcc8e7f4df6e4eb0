package onboard

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	needsNoEdit = "needs no edit"
	lacksFiles  = "not counted: a referenced file is not in the corpus"
)

// differences are the notices about storage and integrations that behave differently here.
var differences = []string{"volume-driver", "data-outside", "path-home", "labels-unread", "docker-api-read-only"}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// acceptedFiles returns, by repository, the real files that Docker Compose's loader accepts.
func acceptedFiles(t *testing.T, corpus string) map[string][]string {
	data, err := os.ReadFile(filepath.Join(corpus, "index.csv"))
	check(t, err)
	rows, err := csv.NewReader(strings.NewReader(string(data))).ReadAll()
	check(t, err)
	files := map[string][]string{}
	for _, row := range rows[1:] {
		if repo := strings.ReplaceAll(row[0], "/", "__"); row[5] == "real" && (row[6] == "ok" || row[7] == "ok") {
			files[repo] = append(files[repo], row[2])
		}
	}
	return files
}

// TestCorpusAfterInit measures how many third-party Compose files render and pass the default policy
// with the gitops.yaml and exemptions of init and the values that it lists. It starts no container.
func TestCorpusAfterInit(t *testing.T) {
	corpus := corpusDir(t)
	byOutcome, total := map[string][]string{}, 0
	for repo, files := range acceptedFiles(t, corpus) {
		for file, outcome := range outcomesOf(t, filepath.Join(corpus, repo), files, outcomeOf) {
			byOutcome[outcome], total = append(byOutcome[outcome], repo+"/"+file), total+1
		}
	}
	good := 0
	for _, outcome := range slices.Sorted(maps.Keys(byOutcome)) {
		if strings.HasPrefix(outcome, needsNoEdit) {
			good += len(byOutcome[outcome])
		}
		if files := slices.Sorted(slices.Values(byOutcome[outcome])); outcome != needsNoEdit {
			t.Logf("%s (%d): %s", outcome, len(files), strings.Join(files, " "))
		}
	}
	counted := total - len(byOutcome[lacksFiles])
	t.Logf("%d of %d files need no edit", good, counted)
	if good == 0 || good*10 < counted*9 {
		t.Error("that is less than 90%")
	}
}

func corpusDir(t *testing.T) string {
	corpus := os.Getenv("GITOPSD_CORPUS")
	if corpus == "" {
		t.Skip("set GITOPSD_CORPUS to a directory of third-party Compose files")
	}
	return corpus
}

// classifier returns the outcome of one stack.
type classifier func(t *testing.T, stack string, b *manifest.Bundle) string

// outcomesOf returns the outcome of each of a repository's files.
func outcomesOf(t *testing.T, root string, files []string, classify classifier) map[string]string {
	o := compose.Options{Root: root, Source: "source", Profiles: []string{"*"}}
	entries, err := compose.Propose(t.Context(), o)
	check(t, err)
	outcomes := outcomesAfterInit(t, o, classify)
	for _, e := range entries { // a variant is measured as if the user had enabled it alone
		if e.Disabled == "" {
			continue
		}
		if file := path.Join(e.Path, e.Files[len(e.Files)-1]); slices.Contains(files, file) {
			e.Disabled = ""
			o.Settings = []byte(settingsText([]compose.ProposedStack{e}, "") + "discover: false\n")
			outcomes[file] = outcomesAfterInit(t, o, classify)[file]
		}
	}
	listed := map[string]string{}
	for _, file := range files {
		listed[file] = cmp.Or(outcomes[file], "in no stack")
	}
	return listed
}

// outcomesAfterInit renders a repository as the daemon would, and returns the outcome by file.
func outcomesAfterInit(t *testing.T, o compose.Options, classify classifier) map[string]string {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	result, err := Inspect(t.Context(), o, now)
	check(t, err)
	written := fstest.MapFS{}
	for _, f := range result.Files {
		if written[path.Base(f.Name)] = (&fstest.MapFile{Data: []byte(f.Content)}); f.Name == settingsFile {
			o.Settings = []byte(f.Content)
		}
	}
	source, err := policy.LoadSource(written)
	check(t, err)
	engine, err := policy.New(t.Context(), policy.Options{Source: source})
	check(t, err)
	o.Values = listedValues(t, o)
	b, err := compose.Load(t.Context(), o)
	check(t, err)
	for _, stack := range b.Stacks {
		hardened, _ := policy.Harden(stack, policy.Defaults{})
		verdict, err := engine.Review(t.Context(), policy.Input{Gate: policy.RevisionGate, Stack: hardened, Now: now})
		check(t, err)
		for _, f := range verdict.Findings {
			b.Problems = append(b.Problems, f.Problem())
		}
	}
	outcomes := map[string]string{}
	for _, found := range b.Found {
		outcome := classify(t, found.Name, b)
		for _, file := range found.Files {
			outcomes[file] = outcome
		}
		for _, p := range b.Problems {
			if p.Rule == "part" && strings.Contains(p.Message, fmt.Sprintf("stack %s (", found.Name)) {
				outcomes[p.File] = outcome
			}
		}
	}
	return outcomes
}

// listedValues supplies each value that init lists, sealed unless init says that it must be plain.
func listedValues(t *testing.T, o compose.Options) *manifest.Values {
	stacks, _, err := compose.Survey(t.Context(), o)
	check(t, err)
	values := &manifest.Values{}
	for _, s := range stacks {
		set := manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: s.Name}}
		for _, file := range s.MissingFiles {
			values.Sets = append(values.Sets, set)
			values.Sets[len(values.Sets)-1].File = file
		}
		for _, v := range s.Missing {
			set.Variables = append(set.Variables, manifest.Variable{Name: v.Name, Value: v.Example, Plain: v.Plain})
		}
		values.Sets = append(values.Sets, set)
	}
	return values
}

func outcomeOf(t *testing.T, stack string, b *manifest.Bundle) string {
	outcome := needsNoEdit
	for _, p := range b.Problems {
		switch {
		case p.Stack != stack:
		case p.Severity != manifest.Error:
			if outcome == needsNoEdit && slices.Contains(differences, p.Rule) {
				outcome = needsNoEdit + ", but differs: " + p.Rule
			}
		case p.Rule == "file-missing":
			outcome = lacksFiles
		default:
			t.Log(p)
			return p.Rule
		}
	}
	return outcome
}

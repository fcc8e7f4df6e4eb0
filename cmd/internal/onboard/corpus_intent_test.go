package onboard

import (
	"cmp"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	worksAsMeant = "works as meant"
	otherStorage = worksAsMeant + ", with other storage"
)

var (
	// dockerWriters are the corpus's images that create, update or remove containers, services or images. The list is
	// model-labelled, and independent of the programs that gitopsd recognizes.
	dockerWriters = regexp.MustCompile(`portainer|swarmpit|docker-gc|docker-cleanup|swarm-cronjob|doco-cd|swarm-exec|` +
		`scope-swarm-launcher|queue-master|dockpeek|gantry|library/docker:`)
	// unbuiltLocalImage matches an image without a namespace. Any other is assumed to be published.
	unbuiltLocalImage = regexp.MustCompile(`build is ignored(, and pull_policy is never| and [^/ ]+ is pulled|` +
		`, because pull_policy has [^/ ]+ pulled)`)
	missingFile = regexp.MustCompile(`file (\S+) is not in the repository`)
)

// TestCorpusWorksAsMeant estimates the share of files that would do after init what they do under Docker, averaged
// per repository. It starts no container.
func TestCorpusWorksAsMeant(t *testing.T) {
	corpus := corpusDir(t)
	byOutcome, total := map[string][]string{}, map[string]int{}
	var shares, strictShares float64
	for repo, files := range acceptedFiles(t, corpus) {
		counts := map[string]int{}
		for file, outcome := range outcomesOf(t, withStandIns(t, filepath.Join(corpus, repo), files), files, obstacleOf) {
			byOutcome[outcome] = append(byOutcome[outcome], repo+"/"+file)
			counts[outcome]++
		}
		total[repo] = len(files)
		shares += float64(counts[worksAsMeant]+counts[otherStorage]) / float64(len(files))
		strictShares += float64(counts[worksAsMeant]) / float64(len(files))
		t.Logf("%s: %d of %d", repo, counts[worksAsMeant]+counts[otherStorage], len(files))
	}
	for _, outcome := range slices.Sorted(maps.Keys(byOutcome)) {
		t.Logf("%s (%d): %s", outcome, len(byOutcome[outcome]), strings.Join(slices.Sorted(slices.Values(byOutcome[outcome])), " "))
	}
	percent := 100 / float64(len(total))
	t.Logf("%.1f%% work as meant in %d repositories; %.1f%% also keep their storage", shares*percent, len(total), strictShares*percent)
	if shares*percent < 70 {
		t.Error("that is less than 70%")
	}
}

// withStandIns copies a repository, and adds the build contexts and other required files that the corpus lacks.
func withStandIns(t *testing.T, repo string, files []string) string {
	root := t.TempDir()
	check(t, os.CopyFS(root, os.DirFS(repo)))
	add := func(name, content string) {
		if _, err := os.Stat(filepath.Join(root, name)); err != nil && fs.ValidPath(name) && !strings.ContainsAny(name, "$:") {
			check(t, os.MkdirAll(filepath.Join(root, path.Dir(name)), 0o755))
			check(t, os.WriteFile(filepath.Join(root, name), []byte(content), 0o644))
		}
	}
	for _, file := range files {
		var parsed struct {
			Services map[string]struct{ Build any }
		}
		data, err := os.ReadFile(filepath.Join(root, file))
		check(t, err)
		_ = yaml.Unmarshal(data, &parsed) // such a file gets no stand-in, and fails
		for _, s := range parsed.Services {
			long, _ := s.Build.(map[string]any)
			field := func(key string) string { text, _ := long[key].(string); return text }
			if short, _ := s.Build.(string); s.Build != nil {
				add(path.Join(path.Dir(file), short, field("context"), cmp.Or(field("dockerfile"), "Dockerfile")),
					"FROM scratch AS "+cmp.Or(field("target"), "last")+"\n")
			}
		}
	}
	for _, file := range files {
		stacks, _, err := compose.Survey(t.Context(), compose.Options{Root: root, Source: "source", Files: []string{file}, Profiles: []string{"*"}})
		check(t, err)
		for _, s := range stacks {
			for _, p := range s.Problems {
				if name := missingFile.FindStringSubmatch(p.Message); name != nil {
					add(name[1], "STAND_IN=1\n")
				}
			}
		}
	}
	return root
}

// obstacleOf returns the first reason why a stack would not do what it does under Docker.
func obstacleOf(t *testing.T, name string, b *manifest.Bundle) string {
	outcome := worksAsMeant
	var containers []*manifest.Container
	if i := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == name }); i >= 0 {
		containers = slices.Collect(containersOf(&compose.StackSurvey{Stack: &b.Stacks[i]}))
	}
	for _, p := range b.Problems {
		isReadOnlyDirectory := func(c *manifest.Container) bool {
			return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool {
				return m.Kind == manifest.MountContent && m.Dir && m.ReadOnly && strings.Contains(p.Message, m.Target)
			})
		}
		switch {
		case p.Stack != name:
		case p.Severity == manifest.Error:
			t.Log(p)
			return "fails: " + p.Rule
		case p.Rule == "content-read-only" && slices.ContainsFunc(containers, isReadOnlyDirectory):
			outcome = "a writable directory is read-only"
		case p.Rule == "build" && unbuiltLocalImage.MatchString(p.Message):
			outcome = "build is ignored"
		case p.Rule == "labels-unread":
			outcome = "nothing reads its labels or VIRTUAL_HOST"
		case outcome == worksAsMeant && slices.Contains([]string{"volume-driver", "data-outside", "path-home"}, p.Rule):
			outcome = otherStorage
		}
	}
	for _, c := range containers {
		if !slices.ContainsFunc(c.Mounts, manifest.Mount.IsDockerSocket) {
			continue
		}
		// A built program is unknown, and POST=1 marks a socket proxy for a writer.
		if dockerWriters.MatchString(c.Image) || len(c.Builds) > 0 || c.Env["POST"] == "1" {
			return "a program must write to Docker"
		}
		t.Logf("counted as a reader, or as replaced by an update rule: %s", c.Image)
	}
	return outcome
}

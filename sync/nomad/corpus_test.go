//go:build acceptance

package nomad

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/ecs"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var (
	unsetVariable = regexp.MustCompile(`the variable (\w+) is not set`)
	unsetSecret   = regexp.MustCompile(`--env-file (\S+) KEY`)
	unsetKey      = regexp.MustCompile(`no entry for key "(\w+)"`)
)

// exampleValue returns a value that suits the name of a variable.
func exampleValue(name string) string {
	for _, e := range [][2]string{
		{"operator", "="}, {"volumes", "/srv/" + name}, {"_dir", "/srv/"}, {"_ip", "192.0.2.1"}, {"port", "8080"}, {"datacenters", `["dc1"]`},
	} {
		if strings.Contains(name, e[0]) {
			return e[1]
		}
	}
	return "example"
}

// loadGiven renders a file, and supplies the variables and secrets that it asks for.
func loadGiven(t *testing.T, format, name string, data []byte) (b *manifest.Bundle, variables []manifest.Variable) {
	settings := fmt.Sprintf("stacks: [{name: shop, path: shop, format: %s, files: [%q]}]", format, name)
	o := rendertest.Options(t, &txtar.Archive{Files: []txtar.File{
		{Name: "gitops.yaml", Data: []byte(settings)}, {Name: "shop/" + name, Data: data},
	}}, Reader{}, ecs.Reader{})
	files, keys := []string{}, []manifest.Variable{{Name: "example", Value: "example"}}
	for before := -1; before != len(variables)+len(files)+len(keys); {
		before = len(variables) + len(files) + len(keys)
		o.Values.Sets = []manifest.VariableSet{{VariableScope: manifest.VariableScope{Stack: "shop"}, Variables: variables}}
		for _, file := range files {
			o.Values.Sets = append(o.Values.Sets, manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: "shop", File: file}, Variables: keys})
		}
		b = rendertest.Load(t, o)
		supply := func(list *[]manifest.Variable, pattern *regexp.Regexp) {
			for _, m := range pattern.FindAllStringSubmatch(rendertest.Problems(b), -1) {
				if v := (manifest.Variable{Name: m[1], Value: exampleValue(m[1]), Plain: true}); !slices.Contains(*list, v) {
					*list = append(*list, v)
				}
			}
		}
		supply(&variables, unsetVariable)
		supply(&keys, unsetKey)
		if m := unsetSecret.FindStringSubmatch(rendertest.Problems(b)); m != nil && !slices.Contains(files, m[1]) {
			files = append(files, m[1])
		}
	}
	return b, variables
}

// parsedJob is a part of what `nomad job run -output` prints. That command contacts no agent.
type parsedJob struct {
	TaskGroups []struct {
		Name  string
		Count *int
		Tasks []struct {
			Config    struct{ Image string }
			Env       map[string]string
			Resources *struct{ MemoryMB *int }
		}
	}
}

func parseWithNomad(t *testing.T, file string, variables []manifest.Variable) (job *parsedJob) {
	cmd := exec.Command("unshare", "--net", "nomad", "job", "run", "-output", file)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "CHECKPOINT_DISABLE=1"}
	for _, v := range variables {
		cmd.Env = append(cmd.Env, "NOMAD_VAR_"+v.Name+"="+v.Value)
	}
	var parsed struct{ Job *parsedJob }
	if out, err := cmd.Output(); err == nil && json.Unmarshal(out, &parsed) != nil {
		t.Fatalf("nomad printed %s", out)
	}
	return parsed.Job
}

// compare checks the counts, images, memory and literal variables that Nomad has parsed.
func compare(t *testing.T, name string, job *parsedJob, stack *manifest.Stack) {
	isLiteral := func(text string) bool { return !strings.Contains(text, "${") && !strings.Contains(text, "[[") }
	for _, g := range job.TaskGroups {
		s := stack.Service(g.Name)
		if s == nil || len(s.Containers) != len(g.Tasks) || g.Count != nil && !s.IsGlobal() && *g.Count != s.Replicas {
			t.Errorf("%s: group %s is %+v", name, g.Name, s)
			continue
		}
		for _, task := range g.Tasks {
			if !slices.ContainsFunc(s.Containers, func(c manifest.Container) bool {
				isSame := !isLiteral(task.Config.Image) || strings.Contains(c.Image, task.Config.Image)
				for key, value := range task.Env {
					isSame = isSame && (!isLiteral(value) || c.Env[key] == value)
				}
				r := task.Resources
				return isSame && (r == nil || r.MemoryMB == nil || int(c.Resources.ReserveMemory>>20) == *r.MemoryMB)
			}) {
				t.Errorf("%s: no container of %s is like %+v", name, g.Name, task)
			}
		}
	}
}

// TestCorpus measures how many jobs and task definitions of third parties load without an edit.
func TestCorpus(t *testing.T) {
	corpus := os.Getenv("GITOPSD_FORMATS_CORPUS")
	if corpus == "" {
		t.Skip("GITOPSD_FORMATS_CORPUS names no collection of files")
	}
	index, err := os.ReadFile(filepath.Join(corpus, "index.csv"))
	rows, csvErr := csv.NewReader(strings.NewReader(string(index))).ReadAll()
	if err != nil || csvErr != nil {
		t.Fatal(err, csvErr)
	}
	total, loaded := map[string]int{}, map[string]int{}
	for _, row := range rows {
		name, format := path.Join(strings.Replace(row[0], "/", "__", 1), row[2]), row[3]
		if format != "nomad" && format != "ecs" {
			continue
		}
		data, err := os.ReadFile(filepath.Join(corpus, name))
		if err != nil {
			t.Fatal(err)
		}
		b, variables := loadGiven(t, format, path.Base(name), data)
		if format == "nomad" {
			job := parseWithNomad(t, filepath.Join(corpus, name), variables)
			if job == nil {
				t.Logf("%s: Nomad does not parse it", name)
				continue
			}
			if len(b.Stacks) == 1 {
				compare(t, name, job, &b.Stacks[0])
			}
		}
		total[format]++
		loaded[format] += len(b.Stacks)
		if i := slices.IndexFunc(b.Problems, func(p manifest.Problem) bool { return p.Severity == manifest.Error }); i >= 0 {
			t.Logf("%s: %s", name, b.Problems[i])
		}
	}
	for format, percent := range map[string]int{"nomad": 75, "ecs": 90} {
		if t.Logf("%s: %d of %d load", format, loaded[format], total[format]); total[format] == 0 || 100*loaded[format] < percent*total[format] {
			t.Errorf("%s: fewer than %d%% load", format, percent)
		}
	}
}

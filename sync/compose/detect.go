package compose

import (
	"cmp"
	"fmt"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// stems are the base names of the Compose files that make their directory a stack.
var stems = []string{"compose", "docker-compose", "docker-stack"}

var endings = []string{".yaml", ".yml"}

var mainFiles = func() (names []string) {
	for _, stem := range stems {
		for _, ending := range endings {
			names = append(names, stem+ending)
		}
	}
	return names
}()

// Detect selects the Compose file of a directory and its override. Several candidates are a problem. A file that
// was omitted from the checkout counts, and so does a directory of that name: the stack is then broken, not gone.
func (Reader) Detect(dir render.Dir) ([]string, *manifest.Problem) {
	isListed := map[string]bool{}
	for _, e := range dir.Entries {
		isListed[e.Name()] = true
	}
	find := func(stems []string, suffix string) (names []string) {
		for _, stem := range stems {
			for _, ending := range endings {
				if name := stem + suffix + ending; isListed[name] || dir.Tree.IsInCommit(path.Join(dir.Path, name)) {
					names = append(names, name)
				}
			}
		}
		return names
	}
	ambiguous := func(names []string, format string) *manifest.Problem {
		return &manifest.Problem{
			Severity: manifest.Error, Rule: severalFilesRule, File: path.Join(dir.Path, names[0]),
			Message: fmt.Sprintf(format, strings.Join(names, ", ")),
		}
	}
	mains := find(stems, "")
	if len(mains) == 0 && isListed[envfile.DefaultName] {
		return detectByEnv(dir)
	} else if len(mains) == 0 {
		return nil, nil
	}
	files := []string{path.Join(dir.Path, mains[0])}
	if len(mains) > 1 {
		return files, ambiguous(mains, "the directory has several Compose files (%s); "+
			"list the files of each stack under stacks: in "+settings.FileName+", or keep only one")
	}
	overrideStems := []string{"compose", "docker-compose"} // Docker Compose accepts either name with either
	if stemOf(mains[0]) == "docker-stack" {
		overrideStems = []string{"docker-stack"}
	}
	overrides := find(overrideStems, ".override")
	if len(overrides) > 1 {
		return files, ambiguous(overrides, "the directory has two override files (%s); remove one of them")
	}
	for _, name := range overrides {
		files = append(files, path.Join(dir.Path, name))
	}
	return files, nil
}

const severalFilesRule = "layout-several"

// detectByEnv makes a stack of a directory whose .env sets COMPOSE_FILE. Applying that clears the problem.
func detectByEnv(dir render.Dir) ([]string, *manifest.Problem) {
	file := path.Join(dir.Path, dotenv.DotEnv)
	data, _ := dir.Tree.Fork().Read(file)
	if !composeFileLine.Match(data) {
		return nil, nil
	}
	return []string{file}, &manifest.Problem{
		Severity: manifest.Error, Rule: projectFileRule, File: file, Line: envfile.LineOf(data, envComposeFile),
		Message: "COMPOSE_FILE cannot be read; check the file's syntax, and do not encrypt this value",
	}
}

// DeclaredNames returns the top-level name of the files, without substituting variables, and COMPOSE_PROJECT_NAME
// of their .env.
func (Reader) DeclaredNames(tree *render.Tree, files []string) (name, alias string) {
	for _, f := range files {
		data, _ := tree.Read(f) // Read reports the error
		written, _ := topName(data)
		name = cmp.Or(written, name)
	}
	data, _ := tree.Read(path.Join(path.Dir(files[0]), envfile.DefaultName))
	if m := projectNameLine.FindSubmatch(data); m != nil {
		alias = string(m[1])
	}
	return name, alias
}

var topNameLine = regexp.MustCompile(`(?m)^name:[ \t]*["']?([^\s"'#]+)`)

// topName reads the name: of a Compose file from its text, so that a stack keeps its name while the file is broken.
func topName(data []byte) (string, int) {
	m := topNameLine.FindSubmatchIndex(data)
	if m == nil {
		return "", 0
	}
	return string(data[m[2]:m[3]]), diag.LineAt(data, m[0])
}

var (
	topServices = regexp.MustCompile(`(?m)^\x{FEFF}?(\{\s*)?["']?services["']?[ \t]*:\s*(#.*\s*)*[^-\[\s#]`)
	topInclude  = regexp.MustCompile(`(?m)^include[ \t]*:`)
	otherTopKey = regexp.MustCompile(`(?m)^([a-zA-Z][\w-]*)[ \t]*:`)
	nestedKey   = regexp.MustCompile(`[ {,"'](\w+)["']?[ \t]*:`)

	topKeys = strings.Fields("version name include services networks volumes configs secrets models jobs sops")
)

// IsStackFile recognizes a Compose file by its text, so that one with a syntax error counts too.
func (Reader) IsStackFile(t *render.Tree, file string) bool {
	if !slices.Contains(endings, strings.ToLower(path.Ext(file))) {
		return false
	}
	data, err := t.Read(file)
	switch {
	case strings.Contains(path.Base(file), "compose"):
		return err != nil || topServices.Match(data) || topInclude.Match(data)
	case strings.Contains(string(data), "services") && topServices.Match(data):
		return hasOnlyComposeKeys(data) && hasServiceKey(data)
	case !strings.Contains(string(data), "include") || !topInclude.Match(data):
		return false
	}
	return !strings.HasPrefix(path.Base(file), ".") && hasOnlyComposeKeys(data) // CI systems have include: too
}

func hasOnlyComposeKeys(data []byte) bool {
	return !slices.ContainsFunc(otherTopKey.FindAllStringSubmatch(string(data), -1), func(m []string) bool {
		return !slices.Contains(topKeys, m[1]) && !strings.HasPrefix(m[1], "x-")
	})
}

func hasServiceKey(data []byte) bool {
	keys := map[string]bool{}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[types.ServiceConfig]()) {
		key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		keys[key] = key != "name"
	}
	return slices.ContainsFunc(nestedKey.FindAllSubmatch(data, -1), func(m [][]byte) bool { return keys[string(m[1])] })
}

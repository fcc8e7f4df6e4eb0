package adopt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs Docker Compose on the checkout, and compares its reading of a project with what the stack runs.

// composeModel holds the fields of `docker compose config` that an ejection needs.
type composeModel struct {
	Name     string
	Services map[string]struct {
		Image       string
		PullPolicy  string `json:"pull_policy"`
		Environment map[string]*string
	}
	Networks, Volumes composeResources
}

// composeResources are networks or volumes, by key.
type composeResources map[string]composeResource

type composeResource struct {
	Name     string
	External bool
}

// needs reports whether another project declares one of the external resources.
func (own composeResources) needs(other composeResources) bool {
	for _, r := range own {
		if r.External && slices.Contains(slices.Collect(maps.Values(other)), composeResource{Name: r.Name}) {
			return true
		}
	}
	return false
}

var defaultComposeFile = regexp.MustCompile(`^(docker-)?compose(\.override)?\.ya?ml$`)

// composeFlags returns the flags without which Compose would not read the project as gitopsd does.
func (l *leaving) composeFlags() (flags []string) {
	relative := func(name string) string {
		name, _ = filepath.Rel(l.dir, name) // both are absolute
		return name
	}
	var files []string
	for _, file := range l.inputs.Files {
		file, _ = filepath.Rel(l.inputs.Dir, file)
		files = append(files, file)
	}
	if l.values.override != "" {
		files = append(files, relative(l.values.override))
	}
	if l.needsProjectFlag {
		flags = append(flags, "-p", l.project)
	}
	if path.Dir(files[0]) != "." {
		flags = append(flags, "--project-directory", ".")
	}
	if !slices.Equal(files, findDefaultFiles(l.dir)) {
		for _, file := range files {
			flags = append(flags, "-f", file)
		}
	}
	if l.values.envFile != "" {
		flags = append(flags, "--env-file", relative(l.values.envFile))
	}
	for _, profile := range l.inputs.Profiles {
		flags = append(flags, "--profile", profile)
	}
	return flags
}

// findDefaultFiles returns the files that Compose might read without -f, the overrides last.
func findDefaultFiles(dir string) []string {
	var files, overrides []string
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		switch match := defaultComposeFile.FindStringSubmatch(entry.Name()); {
		case match == nil:
		case match[2] == "":
			files = append(files, entry.Name())
		default:
			overrides = append(overrides, entry.Name())
		}
	}
	if len(files) != 1 || len(overrides) > 1 {
		return nil
	}
	return append(files, overrides...)
}

// upCommand returns the shell command that starts the project on the loaded images.
func (l *leaving) upCommand(program string) string {
	args := append(l.composeFlags(), "up", "-d")
	for _, s := range l.model.Services {
		if !slices.Contains([]string{"", "missing", "if_not_present", "never"}, s.PullPolicy) {
			args = append(args, "--pull", "missing")
			break
		}
	}
	for i := range args {
		args[i] = manifest.ShellWord(args[i])
	}
	return fmt.Sprintf("cd %s && %s %s", manifest.ShellWord(l.dir), program, strings.Join(args, " "))
}

func (e *Ejection) runCompose(ctx context.Context, l *leaving, out io.Writer, args ...string) error {
	d := e.docker
	d.dir = l.dir
	return d.run(ctx, changeTimeout, out, slices.Concat([]string{"compose"}, l.composeFlags(), args)...)
}

func (e *Ejection) loadModel(ctx context.Context, l *leaving) error {
	var out bytes.Buffer
	if err := e.runCompose(ctx, l, &out, "config", "--format", "json"); err != nil {
		return fmt.Errorf("stack %s: %w", l.name, err)
	}
	l.model = composeModel{}
	if err := json.Unmarshal(bytes.ReplaceAll(out.Bytes(), []byte("$$"), []byte("$")), &l.model); err != nil {
		return fmt.Errorf("read the output of `docker compose config`: %w", err)
	}
	if l.model.Name != l.project && !l.needsProjectFlag {
		l.needsProjectFlag = true
		return e.loadModel(ctx, l)
	}
	return nil
}

// compareModel returns the services that would get another image, and the other differences. None has a value.
func (l *leaving) compareModel(sealed manifest.SealedValues) (images, others []string) {
	for _, name := range state.Keys(l.model.Services) {
		if _, runs := l.Layout.Containers[name]; !runs {
			others = append(others, "service "+name+" is not in the stack")
		}
	}
	for _, name := range state.Keys(l.Layout.Containers) {
		want := l.Layout.Containers[name]
		have, exists := l.model.Services[name]
		if !exists {
			others = append(others, "service "+name+" would not start")
			continue
		}
		if want.Image != "" && normalizeImage(have.Image) != normalizeImage(want.Image) {
			images = append(images, fmt.Sprintf("service %s runs %s, but Compose would run %s", name, want.Image,
				cmp.Or(have.Image, "a build")))
		}
		for _, variable := range state.Keys(have.Environment) {
			if _, isWanted := want.Process.Env[variable]; !isWanted && have.Environment[variable] != nil {
				others = append(others, fmt.Sprintf("service %s would get the new variable %s", name, variable))
			}
		}
		for _, variable := range state.Keys(want.Process.Env) {
			pattern := want.Process.Env[variable]
			value := have.Environment[variable]
			isTemplate := pattern == ""
			isSame := value != nil && (pattern == manifest.Hash(*value) || sealed.Reveal(pattern) == *value)
			if !isSame && !isTemplate {
				others = append(others, fmt.Sprintf("service %s would get another value of %s", name, variable))
			}
		}
	}
	return images, others
}

package onboard

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads which machine runs a stack from the files of Komodo and doco-cd.

// deployment is a stack as such a tool deploys it.
type deployment struct {
	name, node string
	dir        string   // relative to the repository, or absolute on the machine
	files      []string // relative to dir; empty for the default
	origin     string   // the file that says so
}

var (
	komodoStack = regexp.MustCompile(`(?m)^\s*\[\[\s*stack\s*\]\]`)
	docoTarget  = regexp.MustCompile(`^\.doco-cd\.(.+)\.ya?ml$`)
)

// findDeployments searches the whole repository, because these files may lie outside the source's path.
func findDeployments(o compose.Options) (all []deployment, problems []manifest.Problem, err error) {
	tree := os.DirFS(o.Root)
	err = fs.WalkDir(tree, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil { // discovery reports the directories that matter
			return nil
		}
		isIgnored := slices.ContainsFunc(o.Ignored, func(p string) bool { return path.Clean(p) == name })
		if e.IsDir() && (isIgnored || slices.Contains([]string{".git", "vendor", "node_modules", "testdata"}, e.Name())) {
			return fs.SkipDir
		}
		parse := parseKomodo
		if docoTarget.MatchString(e.Name()) {
			parse = parseDoco
		} else if path.Ext(name) != ".toml" {
			return nil
		}
		if info, err := e.Info(); err != nil || isIgnored || !info.Mode().IsRegular() || info.Size() > maxSniffed {
			return err
		}
		data, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		found, err := parse(name, data)
		if err != nil { // its text may quote a secret
			problems = append(problems, unassigned(name, "this file cannot be parsed, so its stacks have no node"))
		}
		all = append(all, found...)
		return nil
	})
	return all, problems, err
}

// parseKomodo reads the stacks of a resource sync.
func parseKomodo(file string, data []byte) (all []deployment, err error) {
	if !komodoStack.Match(data) {
		return nil, nil
	}
	var resources struct {
		Stack []struct {
			Name   string `toml:"name"`
			Config struct {
				Server       string   `toml:"server"`
				ServerID     string   `toml:"server_id"`
				RunDirectory string   `toml:"run_directory"`
				FilePaths    []string `toml:"file_paths"`
			} `toml:"config"`
		} `toml:"stack"`
	}
	if err := toml.Unmarshal(data, &resources); err != nil {
		return nil, err
	}
	for _, s := range resources.Stack {
		if node := cmp.Or(s.Config.Server, s.Config.ServerID); node != "" {
			all = append(all, deployment{s.Name, node, s.Config.RunDirectory, s.Config.FilePaths, file})
		}
	}
	return all, nil
}

// parseDoco reads the documents of a file for one target, which names the machine.
func parseDoco(file string, data []byte) (all []deployment, err error) {
	node := docoTarget.FindStringSubmatch(path.Base(file))[1]
	for decoder := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var d struct {
			Name         string   `yaml:"name"`
			WorkingDir   string   `yaml:"working_dir"`
			ComposeFiles []string `yaml:"compose_files"`
		}
		if err := decoder.Decode(&d); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		if d.Name != "" || d.WorkingDir != "" {
			all = append(all, deployment{d.Name, node, d.WorkingDir, d.ComposeFiles, file})
		}
	}
}

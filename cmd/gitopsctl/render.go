package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cmd/internal/downloads"
	"github.com/gitopsd/gitopsd/cmd/internal/formats"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// renderOptions say which directory to read, as the daemon would read a commit of it.
type renderOptions struct {
	path        string
	source      string
	vars        []string
	varFiles    []string
	cluster     string
	profiles    []string
	maxFileSize string
	storedFiles []string
	certDirs    []string
	ignoredEnv  bool
	hasNoTag    bool             // the source follows a branch
	values      *manifest.Values // of the source that the path stands for; nil without a daemon
}

func (o *renderOptions) flags(f *pflag.FlagSet) {
	f.StringArrayVar(&o.vars, "var", nil, "set a variable as `KEY=VALUE` (repeatable)")
	f.StringArrayVar(&o.varFiles, "var-file", nil, "read variables from a `file` in .env syntax (repeatable)")
	f.StringArrayVar(&o.storedFiles, "stored-file", nil,
		"assume that the cluster stores the env_file at this `path`, relative to gitops.yaml, or the Secret of this name (repeatable)")
	f.StringSliceVar(&o.certDirs, "registry-certs-dir", downloads.DefaultCertDirs,
		"`directories` with HOST/ca.crt, for the download of charts")
	f.StringVar(&o.cluster, "cluster", "", "apply the settings for this cluster `name` in gitops.yaml")
	f.StringSliceVar(&o.profiles, "profile", nil, "enable a Compose `profile` (repeatable)")
	f.StringVar(&o.maxFileSize, "max-file-size", manifest.Bytes(render.DefaultMountedFileSize).String(),
		"`size` limit of a mounted repository file; use the daemon's value")
}

func (o *renderOptions) ignoredEnvFlag(f *pflag.FlagSet) {
	f.BoolVar(&o.ignoredEnv, "ignored-env", false, "assume that the cluster stores the env files that Git ignores")
}

// options converts the flags. The notices say how the result may differ from that of a commit.
func (o *renderOptions) options(ctx context.Context) (opts render.Options, notices []manifest.Problem, err error) {
	vars, err := o.variables()
	if err != nil {
		return opts, nil, err
	}
	root, rel, isDir, err := o.tree()
	if err != nil {
		return opts, nil, err
	}
	opts = render.Options{
		Readers: formats.Readers, Root: root, Source: cmp.Or(o.source, filepath.Base(root)),
		Cluster: o.cluster, AllStacks: o.cluster == "" && o.values == nil, Vars: vars, Profiles: o.profiles,
		Values: cmp.Or(o.values, &manifest.Values{}), SkipDecryption: true, URLs: remoteURLs(ctx, root),
	}
	// Outside a repository, any commit shows whether the files are valid.
	opts.Revision.Commit = cmp.Or(gitOutput(ctx, root, "rev-parse", "-q", "--verify", "HEAD"), strings.Repeat("0", 40))
	if !o.hasNoTag {
		opts.Tag = gitOutput(ctx, root, "describe", "--tags", "--abbrev=0")
	}
	if dir, err := os.UserCacheDir(); err == nil {
		opts.Fetcher = downloads.Cache{Dir: filepath.Join(dir, "gitopsd", "downloads"), CertDirs: o.certDirs}
	}
	for _, file := range o.storedFiles {
		scope := manifest.VariableScope{File: filepath.ToSlash(file)}
		opts.Values.Sets = append(opts.Values.Sets, manifest.VariableSet{VariableScope: scope})
	}
	if o.maxFileSize != "" {
		if opts.Limits.MountedFileSize, err = render.ParseSize(o.maxFileSize); err != nil {
			return opts, nil, fmt.Errorf("--max-file-size: %w", err)
		}
	}
	rel = filepath.ToSlash(rel)
	if isDir {
		opts.Path = rel
	} else {
		opts.Files = []string{rel}
	}
	notices = hideIgnored(ctx, &opts, rel)
	return opts, notices, nil
}

// load renders the directory or file that the path names.
func (o *renderOptions) load(ctx context.Context) (*manifest.Bundle, error) {
	opts, notices, err := o.options(ctx)
	if err != nil {
		return nil, err
	}
	if o.ignoredEnv {
		sets, err := render.LocalValues(ctx, opts)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", o.path, err)
		}
		opts.Values.Sets = append(opts.Values.Sets, sets...)
	}
	load := loadWithin
	if o.values != nil { // the daemon reads no gitops.yaml above a source's path
		load = render.Load
	}
	b, err := load(ctx, opts)
	if errors.Is(err, context.DeadlineExceeded) { // not wrapped: that would be reported as a slow daemon
		return nil, fmt.Errorf("read %s: timed out; raise --timeout", o.path)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", o.path, err)
	}
	b.Revision = manifest.Revision{} // the files may differ from those of HEAD
	b.Problems = append(b.Problems, notices...)
	if o.values == nil { // a daemon knows the ports of its ingress
		b.Problems = append(b.Problems, ingressPortWarnings(b.Stacks)...)
	}
	return b, nil
}

// ingressPortWarnings reports the default ports of the ingress where they are published, if a stack has a route.
func ingressPortWarnings(stacks []manifest.Stack) (out []manifest.Problem) {
	hasRoute := false
	for i := range stacks {
		for k := range stacks[i].Services {
			s := &stacks[i].Services[k]
			hasRoute = hasRoute || slices.ContainsFunc(s.Routes, func(r manifest.Route) bool { return !r.Internal })
			for _, p := range s.Ports {
				pos := stacks[i].Origin(s.Name + ".ports")
				if p.Proto() == "tcp" && (p.Published == 80 || p.Published == 443) {
					out = append(out, manifest.Problem{
						Severity: manifest.Warn, Rule: catalog.RoutePort, Stack: stacks[i].Name, File: pos.File, Line: pos.Line,
						Message: fmt.Sprintf("%s publishes port %d, which routes need unless the ingress was moved; "+
							"publish another, for a Kubernetes workload with ports under services: in gitops.yaml", s.Name, p.Published),
					})
				}
			}
		}
	}
	if !hasRoute {
		return nil
	}
	return out
}

// tree finds the root of the repository that the path lies in, since that is what its files may name; the directory itself where there is
// none.
func (o *renderOptions) tree() (root, rel string, isDir bool, err error) {
	abs, err := filepath.Abs(o.path)
	if err != nil {
		return "", "", false, err
	}
	if abs, err = filepath.EvalSymlinks(abs); err != nil {
		return "", "", false, plainPathError("read", o.path, err)
	}
	info, err := os.Stat(abs)
	if err != nil {
		return "", "", false, plainPathError("read", o.path, err)
	}
	dir := abs
	if !info.IsDir() {
		dir = filepath.Dir(abs)
	}
	root = dir
	for up := dir; ; up = filepath.Dir(up) {
		if _, err := os.Lstat(filepath.Join(up, ".git")); err == nil {
			root = up
			break
		}
		if up == filepath.Dir(up) {
			break
		}
	}
	rel, err = filepath.Rel(root, abs)
	if rel == "." {
		rel = ""
	}
	return root, rel, info.IsDir(), err
}

// plainPathError says what the system said of a file, without the system's own words around it.
func plainPathError(what, path string, err error) error {
	var pe *fs.PathError
	if errors.As(err, &pe) {
		err = pe.Err
	}
	return fmt.Errorf("%s %s: %w", what, path, err)
}

const maxVarFile = 1 << 20

// variables gathers --var-file and then --var, which wins.
func (o *renderOptions) variables() (map[string]string, error) {
	vars := map[string]string{}
	for _, file := range o.varFiles {
		b, err := readFile(file, maxVarFile)
		if err != nil {
			return nil, err
		}
		if err := compose.ParseVars(file, b, vars); err != nil {
			return nil, err
		}
	}
	for _, kv := range o.vars {
		k, v, ok := strings.Cut(kv, "=")
		if !ok || k == "" {
			return nil, fmt.Errorf("--var %s: expected KEY=VALUE", k)
		}
		vars[k] = v
	}
	return vars, nil
}

// readFile reads a file of a person's, up to a size.
func readFile(path string, limit int64) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, plainPathError("read", path, err)
	}
	if info.Size() > limit {
		return nil, fmt.Errorf("read %s: the file is larger than %d bytes", path, limit)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, plainPathError("read", path, err)
	}
	return b, nil
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/ignored"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file makes a work tree look to local checks as its next commit will to the daemon.

// gitOutput queries the repository of a work tree. It returns "" without Git, a repository or a result.
func gitOutput(ctx context.Context, root string, args ...string) string {
	out, _ := exec.CommandContext(ctx, "git", append([]string{"--git-dir", filepath.Join(root, ".git")}, args...)...).Output()
	return strings.TrimSpace(string(out))
}

// remoteURLs lists the remotes of a work tree.
func remoteURLs(ctx context.Context, root string) (urls []string) {
	for line := range strings.Lines(gitOutput(ctx, root, "config", "--local", "--get-regexp", `^remote\..*\.url$`)) {
		_, url, _ := strings.Cut(strings.TrimSpace(line), " ")
		urls = append(urls, url)
	}
	return urls
}

// hideIgnored sets opts.Ignored, or returns a notice that says why ignored files are read.
func hideIgnored(ctx context.Context, opts *render.Options, target string) []manifest.Problem {
	names, err := ignored.List(ctx, opts.Root)
	if slices.ContainsFunc(names, func(name string) bool { return manifest.IsWithin(target, path.Clean(name)) }) {
		err = fmt.Errorf("%s itself is ignored", target)
	}
	if err != nil {
		return []manifest.Problem{{
			Severity: manifest.Notice, Rule: render.RuleIgnored,
			Message: fmt.Sprintf("the result includes files that a commit may lack: %v", err),
		}}
	}
	opts.Ignored = names
	return nil
}

// loadWithin renders the stacks of opts.Path with the nearest gitops.yaml in or above it.
func loadWithin(ctx context.Context, opts render.Options) (*manifest.Bundle, error) {
	dir, outer := opts.Path, opts
	for outer.Path = path.Clean(dir); ; outer.Path = path.Dir(outer.Path) {
		if _, err := os.Stat(filepath.Join(opts.Root, outer.Path, "gitops.yaml")); err == nil {
			break
		} else if outer.Path == "." {
			return render.Load(ctx, opts)
		}
	}
	b, err := render.Load(ctx, outer)
	if err != nil || outer.Path == path.Clean(dir) {
		return b, err
	}
	b.Found = slices.DeleteFunc(b.Found, func(f manifest.FoundStack) bool { return !manifest.IsWithin(f.Dir, dir) })
	if len(b.Found) == 0 { // that gitops.yaml excludes the directory
		return render.Load(ctx, opts)
	}
	isSelected := map[string]bool{}
	for _, f := range b.Found {
		isSelected[f.Name] = true
	}
	b.Stacks = slices.DeleteFunc(b.Stacks, func(s manifest.Stack) bool { return !isSelected[s.Name] })
	b.Problems = slices.DeleteFunc(slices.Clone(b.Problems), func(p manifest.Problem) bool {
		if p.Stack == "" {
			return p.Severity != manifest.Error && !manifest.IsWithin(p.File, dir)
		}
		return !isSelected[p.Stack]
	})
	return b, nil
}

// useStoredValues makes a directory render as the given source of the cluster, with its name and stored variables.
func (c *cli) useStoredValues(ctx context.Context, o *renderOptions) error {
	info, err := api.ListValues.Call(ctx, c.daemon(), api.ValuesQuery{Source: o.source})
	if err != nil {
		return err
	}
	o.cluster = cmp.Or(o.cluster, info.Cluster)
	o.values = &manifest.Values{
		Sets:     slices.DeleteFunc(append(info.Sets, info.FromStores...), func(set manifest.VariableSet) bool { return set.Preview }),
		Deployed: func() []manifest.DeployedStack { return info.Deployed },
	}
	for _, set := range o.values.Sets {
		for i, variable := range set.Variables {
			if !variable.Plain {
				set.Variables[i].Value = api.StandIn(set, variable.Name)
			}
		}
	}
	return nil
}

// checkout prepares the comparison of a directory's ignored files. The options must have the stored values.
func (c *cli) checkout(ctx context.Context, o renderOptions) (ignored.Checkout, error) {
	opts, _, err := o.options(ctx)
	return ignored.Checkout{Client: c.daemon(), Options: opts}, err
}

// ignoredProblems says where the ignored files of a checkout differ from what the cluster has. Only an admin may know.
func (c *cli) ignoredProblems(ctx context.Context, o renderOptions) (problems []manifest.Problem) {
	checkout, err := c.checkout(ctx, o)
	if err != nil || len(checkout.Options.Ignored) == 0 {
		return nil
	}
	changes, err := checkout.Changes(ctx)
	if api.KindOf(err) == api.Denied {
		return nil
	} else if err != nil {
		c.note("the files that Git ignores were not compared: %v", err)
		return nil
	}
	for _, change := range changes {
		problems = append(problems, change.Problem())
	}
	return problems
}

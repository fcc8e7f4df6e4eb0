package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/renameio/v2/maybe"
	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cmd/internal/traefik"
)

// addRoutesFlag makes init convert a proxy's configuration if --routes is given. It takes the options that init's flags set.
func (c *cli) addRoutesFlag(cmd *cobra.Command, o *initOptions) {
	const usage = "only convert the sites of Traefik, nginx-proxy or Caddy to routes; exit with 1 if some need attention"
	isSet, run := cmd.Flags().Bool("routes", false, usage), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*isSet {
			return run(cmd, args)
		}
		if len(args) > 0 {
			o.render.path = args[0]
		}
		return c.initRoutes(cmd.Context(), o)
	}
}

func (c *cli) initRoutes(ctx context.Context, o *initOptions) error {
	if err := c.only(); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	opts, _, err := o.render.options(ctx)
	if err != nil {
		return err
	}
	if len(opts.Files) > 0 {
		return fmt.Errorf("%s is a file; pass the repository's directory", o.render.path)
	}
	result, err := traefik.Convert(ctx, opts)
	if err != nil {
		return err
	}
	for _, name := range result.FileNames() {
		if !o.dryRun {
			err = c.replaceFile(opts.Root, name, result.Files[name])
		} else if !c.structured() && !strings.HasSuffix(name, ".htpasswd") {
			fmt.Fprintf(c.out, "==> %s <==\n%s\n", name, result.Files[name])
		}
		if err != nil {
			return err
		}
	}
	result.Files = nil // they may hold password hashes
	return c.printRouters(result)
}

// replaceFile follows a symbolic link, and keeps the permissions of an existing file.
func (c *cli) replaceFile(root, name, content string) error {
	target, _ := filepath.EvalSymlinks(filepath.Join(root, name)) // empty for a new file
	target, mode := cmp.Or(target, filepath.Join(root, name)), os.FileMode(0o644)
	if info, err := os.Stat(target); err == nil {
		mode = info.Mode().Perm()
	}
	if err := maybe.WriteFile(target, []byte(content), mode); err != nil {
		return plainPathError("write", name, err)
	}
	c.note("wrote %s", name)
	return nil
}

func (c *cli) printRouters(result *traefik.Result) error {
	t, counts := &table{columns: []string{"ROUTER", "FILE", "OUTCOME", "ROUTES"}}, map[string]int{}
	for _, r := range result.Routers {
		counts[r.Outcome]++
		t.add(r.Name, text(r.Name), text(strings.TrimSuffix(fmt.Sprint(r.File, ":", r.Line), ":0")), text(r.Outcome),
			text(strings.Join(r.URLs, " ")))
	}
	if err := c.print(t, result); err != nil {
		return err
	}
	for _, r := range result.Routers {
		if r.Outcome != traefik.Converted {
			c.note("%s is %s: %s", r.Name, r.Outcome, r.Reason)
		}
	}
	for _, step := range result.Steps {
		c.note("to do: %s", step)
	}
	if counts[traefik.Closed]+counts[traefik.Different]+counts[traefik.Skipped] > 0 {
		return exit(exitDifferent)
	}
	return nil
}

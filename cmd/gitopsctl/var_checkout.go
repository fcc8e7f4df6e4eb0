package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/ignored"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func isDirectory(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// importCheckout stores what differs in the ignored env files and mounted files of a checkout, for all stacks or for one.
func (c *cli) importCheckout(ctx context.Context, o renderOptions, stack string, yes bool) error {
	changes, err := c.findEnvChanges(ctx, o)
	if err != nil {
		return err
	}
	changes = slices.DeleteFunc(changes, func(change ignored.Change) bool { return stack != "" && change.Stack != stack })
	t := &table{columns: []string{"STACK", "FROM", "VARIABLES"}}
	var replaced []string
	for _, change := range changes {
		if remark := change.Remark(); remark != "" {
			c.note("%s: %s", change.Path, remark)
		}
		if len(change.Variables) > 0 {
			t.add(change.Stack, text(change.Stack), text(change.Path), text(strings.Join(change.Names(), ", ")))
		}
		for _, name := range change.Replaced {
			replaced = append(replaced, name+" of "+change.Stack)
		}
	}
	changes = slices.DeleteFunc(changes, func(change ignored.Change) bool { return len(change.Variables) == 0 })
	if len(changes) == 0 {
		c.note("nothing to store: no stack here uses an ignored file that differs from the stored one; " +
			"if a stack waits for a file that it does not need, run `gitopsctl approve STACK`")
	} else if !c.structured() {
		c.writeTable(t)
	}
	if len(replaced) > 0 && !yes {
		if err := c.flush(); err != nil {
			return err
		}
		if err := c.ask(ctx, "this replaces the stored "+state.ListSome(replaced), "--yes"); err != nil {
			return err
		}
	}
	c.request = "" // a repeated import is safe, and one ID would stand for the first file only
	for _, change := range changes {
		if err := c.operate(ctx, api.SetVariables.With(api.Operation{}, change.VariableSet)); err != nil {
			return fmt.Errorf("%s: %w", change.Path, err)
		}
	}
	return nil
}

func (c *cli) findEnvChanges(ctx context.Context, o renderOptions) ([]ignored.Change, error) {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return nil, err
	}
	sources := slices.DeleteFunc(st.Sources, func(s api.SourceStatus) bool {
		return s.Policy || api.IsPreviewSource(s.Name) || o.source != "" && s.Name != o.source
	})
	if len(sources) == 1 {
		o.source = sources[0].Name
		// The advice `var import .` must work anywhere in the checkout.
		if root, _, _, err := o.tree(); err == nil && isDirectory(filepath.Join(root, sources[0].Path)) {
			o.path = filepath.Join(root, sources[0].Path)
		}
	} else if o.source == "" {
		return nil, errors.New("cannot tell which source the checkout belongs to; add --source NAME")
	}
	if err := c.useStoredValues(ctx, &o); err != nil {
		return nil, err
	}
	checkout, err := c.checkout(ctx, o)
	if err != nil {
		return nil, err
	}
	return checkout.Changes(ctx)
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) varCmd() *cobra.Command {
	return parent("var", "Manage variables that are kept outside Git",
		`Store variables for ${NAME} and for env files that Git ignores, per stack, node or source, and the
ignored files that services mount. Values are sealed like secrets. A change replaces only the tasks
that use it.`,
		c.varSetCmd(), c.varImportCmd(), c.varListCmd(), c.varRemoveCmd(), c.varRevertCmd())
}

// withScope adds the flags that select the variables to change.
func (c *cli) withScope(cmd *cobra.Command, scope *manifest.VariableScope) *cobra.Command {
	f := cmd.Flags()
	f.StringVar(&scope.Stack, "stack", "", "`name` of the stack; it need not exist yet")
	f.StringVar(&scope.Source, "source", "", "`name` of the source; without --stack, for all of its stacks")
	f.StringVar(&scope.Node, "node", "", "`name` of a node, for the stacks that gitops.yaml lists for it")
	f.StringVar(&scope.File, "env-file", "",
		"supply this env_file instead of .env; the `path` is relative to the stack or source")
	f.BoolVar(&scope.Preview, "preview", false, "use the separate variables of pull request previews")
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		isCheckout := cmd.Name() == "import" && isDirectory(args[0])
		if !isCheckout && scope.Stack == "" && scope.Source == "" && scope.Node == "" {
			return errors.New("specify --stack NAME, --node NAME, or --source NAME for all stacks of a source")
		}
		return c.only()
	}
	return cmd
}

func (c *cli) varSetCmd() *cobra.Command {
	var set manifest.VariableSet
	var plain, isCanary bool
	cmd := &cobra.Command{
		Use:   "set NAME[=VALUE]...",
		Short: "Set variables of a stack or source",
		Long: `Set variables in one step. For a NAME alone, prompt for the value, or read it from standard input
without the final newline.

A sealed variable works in environment, env_file, command, entrypoint, healthcheck.test, configs,
secrets, post_start, pre_stop and loki-url. Other fields, such as image and ports, need --plain.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl var set --stack shop DB_PASSWORD\n" +
			"  gitopsctl var set --source home --plain DOMAIN=example.org",
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, arg := range args {
				name, value, hasValue := strings.Cut(arg, "=")
				if !hasValue {
					if len(args) > 1 {
						return errors.New("with several arguments, write each as NAME=VALUE")
					}
					data, err := c.readSecret(cmd.Context(), name)
					if err != nil {
						return err
					}
					value = strings.TrimSuffix(strings.TrimSuffix(string(data), "\n"), "\r")
				}
				set.Variables = append(set.Variables, manifest.Variable{Name: name, Value: value, Plain: plain})
			}
			return c.operate(cmd.Context(), api.SetVariables.With(api.Operation{Canary: isCanary}, set))
		},
	}
	cmd.Flags().BoolVar(&plain, "plain", false, "store the values in clear text, for use in any field")
	cmd.Flags().BoolVar(&isCanary, "canary", false, "run the canary or blue-green steps for sealed variables too")
	return c.withScope(cmd, &set.VariableScope)
}

func (c *cli) varImportCmd() *cobra.Command {
	var set manifest.VariableSet
	var plain []string
	var yes bool
	cmd := &cobra.Command{
		Use:   "import DIRECTORY | FILE",
		Short: "Store the ignored files of a checkout, or the variables of one file",
		Long: `With the DIRECTORY of a source in a checkout, store what its stacks use and Git ignores: env files,
and mounted files of up to 64 KiB. Data directories are never read. A variable is in clear text only
if a field needs that. Replacing a value needs a confirmation.
After git mv, this also stores the new paths of the data that adopt has left in the checkout.

With a FILE, set all its variables in one step; - is standard input. Other stored variables
are kept. References are resolved now: by earlier lines and, with --env-file, by the .env beside
FILE. "gitopsctl init" lists the variables that need --plain. A plain variable stays plain if its
value is unchanged, or if a field needs that.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl var import .\n  gitopsctl var import --stack shop --plain TAG,DOMAIN shop/.env\n" +
			"  gitopsctl var import --stack shop --env-file db.env shop/db.env",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if isDirectory(args[0]) {
				if len(plain) > 0 || set.Node+set.File != "" || set.Preview {
					return errors.New("with a directory, only --source and --stack apply; name a file for the other flags")
				}
				return c.importCheckout(cmd.Context(), renderOptions{path: args[0], source: set.Source}, set.Stack, yes)
			}
			if set.Variables, err = c.readEnvFile(cmd.Context(), args[0], set.File != ""); err != nil {
				return err
			}
			for _, name := range plain {
				i := slices.IndexFunc(set.Variables, func(v manifest.Variable) bool { return v.Name == name })
				if i < 0 {
					return fmt.Errorf("--plain %s: %s does not set this variable; nothing was changed", name, args[0])
				}
				set.Variables[i].Plain = true
			}
			if err := c.keepUnchangedPlain(cmd.Context(), &set); err != nil {
				return err
			}
			return c.operate(cmd.Context(), api.SetVariables.With(api.Operation{}, set))
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "replace the values of a directory without a confirmation")
	cmd.Flags().StringSliceVar(&plain, "plain", nil, "store the variables with these `names` in clear text")
	return c.withScope(cmd, &set.VariableScope)
}

// keepUnchangedPlain marks the variables that are stored in clear text with the same value.
func (c *cli) keepUnchangedPlain(ctx context.Context, set *manifest.VariableSet) error {
	info, err := api.ListValues.Call(ctx, c.daemon(), api.ValuesQuery{Source: set.Source})
	if err != nil {
		return err
	}
	envFile := func(s manifest.VariableScope) string { return path.Clean(cmp.Or(s.File, ".env")) }
	var kept []string
	for _, stored := range info.Sets {
		if stored.Mounted || stored.Owner() != set.Owner() || stored.Preview != set.Preview || envFile(stored.VariableScope) != envFile(set.VariableScope) {
			continue
		}
		for i, v := range set.Variables {
			isUnchanged := slices.Contains(stored.Variables, manifest.Variable{Name: v.Name, Value: v.Value, Plain: true})
			if isUnchanged && !v.Normalized().Plain {
				set.Variables[i].Plain = true
				kept = append(kept, v.Name)
			}
		}
	}
	if len(kept) > 0 {
		c.note("unchanged, and still plain: %s", strings.Join(kept, ", "))
	}
	return nil
}

// readValueFile reads a file of values, or standard input for "-".
func (c *cli) readValueFile(ctx context.Context, file string) ([]byte, error) {
	if file != "-" {
		return readFile(file, maxVarFile)
	}
	data, err := interruptible(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(c.in, maxVarFile+1)) })
	if err == nil && (len(data) == 0 || len(data) > maxVarFile) {
		err = fmt.Errorf("standard input must have 1 to %d bytes; nothing was changed", maxVarFile)
	}
	return data, err
}

func (c *cli) readEnvFile(ctx context.Context, file string, withProject bool) ([]manifest.Variable, error) {
	data, err := c.readValueFile(ctx, file)
	if err != nil {
		return nil, err
	}
	outer, project := map[string]string{}, filepath.Join(filepath.Dir(file), ".env")
	if withProject && file != "-" && project != filepath.Clean(file) {
		text, err := readFile(project, maxVarFile)
		if err = cmp.Or(err, compose.ParseVars(project, text, outer)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			c.note("WARNING: cannot resolve references with %s: %v", project, err)
		}
	}
	variables, unset, err := compose.ParseEnvFile(file, data, outer)
	for _, line := range unset {
		c.note("WARNING: %s:%d refers to an unset variable; for a literal $, use single quotes", file, line)
	}
	return variables, err
}

func (c *cli) varRemoveCmd() *cobra.Command {
	var removal api.VariableRemoval
	cmd := &cobra.Command{
		Use: "rm NAME...", Aliases: []string{"remove"}, Short: "Remove stored variables",
		Long: `Remove variables. A stack that uses one without a default then waits for an approval. It fails if the
variable is required by ${NAME:?} or by strictVariables in gitops.yaml. For a stored file, give its path
from the stack's directory, as "gitopsctl var ls" shows it.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl var rm --stack shop OLD_TOKEN\n  gitopsctl var rm --stack shop --env-file db.env --all",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			removal.Names = args
			if slices.ContainsFunc(args, func(name string) bool { return strings.Contains(name, "/") }) {
				if len(args) > 1 {
					return errors.New("remove one stored file at a time")
				}
				removal.File, removal.Mounted = path.Clean(args[0]), true
				removal.Names = []string{manifest.StoredFileName(removal.File)}
			}
			return c.operate(cmd.Context(), api.RemoveVariables.With(api.Operation{}, removal))
		},
	}
	cmd.Flags().BoolVar(&removal.All, "all", false, "remove all variables of the stack, source or env file")
	return c.withScope(cmd, &removal.VariableScope)
}

func (c *cli) varRevertCmd() *cobra.Command {
	var selected api.VariableRemoval
	cmd := &cobra.Command{
		Use: "revert NAME...", Short: "Return variables to their previous values",
		Long: `Give variables the values that they had before they were last set, skipping values that failed to
deploy. With --stack, this also finds the variables of its source and its env files.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl var revert --stack shop DB_PASSWORD",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			selected.Names = args
			return c.operate(cmd.Context(), api.RevertVariables.With(api.Operation{}, selected))
		},
	}
	return c.withScope(cmd, &selected.VariableScope)
}

// variableRow is one line of var ls.
type variableRow struct {
	manifest.VariableScope
	manifest.Variable
}

func (c *cli) varListCmd() *cobra.Command {
	var source, stack string
	query := func(client *api.Client, ctx context.Context) (rows []variableRow, err error) {
		info, err := api.ListValues.Call(ctx, client, api.ValuesQuery{Source: source})
		for _, set := range info.Sets {
			for _, v := range set.Variables {
				if stack == "" || stack == set.Stack {
					rows = append(rows, variableRow{set.VariableScope, v})
				}
			}
		}
		return rows, err
	}
	cmd := listCmd(c, "List stored variables", "List the stored variables. Sealed values are never shown.",
		table{columns: []string{"VARIABLE", "SOURCE", "STACK", "FILE", "VALUE"}}, query, func(t *table, r variableRow) {
			if !r.Plain {
				r.Value = "(sealed)"
			}
			if r.Preview {
				r.Source += " (previews)"
			}
			if r.Node != "" {
				r.Stack = "(node " + r.Node + ")"
			}
			t.add(r.Name, text(r.Name), text(r.Source), text(r.Stack), text(cmp.Or(r.File, ".env")), text(r.Value))
		})
	cmd.Example = "  gitopsctl var ls --stack shop"
	cmd.Flags().StringVar(&source, "source", "", "list only the source with this `name`")
	cmd.Flags().StringVar(&stack, "stack", "", "list only the stack with this `name`")
	return cmd
}

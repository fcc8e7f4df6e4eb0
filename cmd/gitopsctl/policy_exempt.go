package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/renameio/v2/maybe"
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// exemption is an entry of exemptions.yaml.
type exemption struct {
	Rule    string `yaml:"rule"`
	Source  string `yaml:"source,omitempty"`
	Stack   string `yaml:"stack"`
	Service string `yaml:"service,omitempty"`
	Path    string `yaml:"path,omitempty"`
	Reason  string `yaml:"reason"`
	Until   string `yaml:"until"`
}

func (c *cli) policyExemptCmd() *cobra.Command {
	var reason, until string
	var yes bool
	cmd := &cobra.Command{
		Use: "exempt STACK --reason TEXT", Short: "Allow what policy denies in a stack",
		Long: `Show what policy denies in a stack, and after a confirmation exempt exactly that: each rule with its
source, service and path. Run it as root on the server. With a policy source or several servers, it
changes nothing, and prints the text to add.

Exit codes: 0 success, 1 the text must be added by hand, 2 error.`,
		Example: `  sudo gitopsctl policy exempt home --reason "Discovers devices on the LAN"`,
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			day, err := time.Parse(time.DateOnly, until)
			if until != "never" && (err != nil || day.AddDate(0, 0, 1).Before(c.now())) {
				return errors.New("--until: use the last valid day as YYYY-MM-DD, and none in the past")
			}
			if strings.TrimSpace(reason) == "" || len(reason) > maxExemptionReason {
				return fmt.Errorf("--reason: say in at most %d bytes why the stack needs the exemption", maxExemptionReason)
			}
			source, denials, err := c.findDenials(ctx, args[0])
			if err != nil {
				return err
			}
			c.writeProblems(denials)
			entries := exemptionsFor(source, args[0], denials)
			for i := range entries {
				entries[i].Reason, entries[i].Until = reason, until
			}
			return c.exempt(ctx, entries, yes)
		}),
	}
	cmd.Flags().StringVar(&reason, "reason", "", "`text` that says why the stack needs it")
	cmd.Flags().StringVar(&until, "until", "never", "last valid `day`, as YYYY-MM-DD")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return cmd
}

const maxExemptionReason = 1000

func isDenial(p manifest.Problem) bool { return isPolicyRule(p.Rule) && p.Severity == manifest.Error }

// findDenials returns the source of a stack and what policy denies in it. Before a first approval, only the plan has that.
func (c *cli) findDenials(ctx context.Context, stack string) (source string, denials []manifest.Problem, err error) {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return "", nil, err
	}
	var names []string
	var problems []manifest.Problem
	for _, s := range st.Stacks {
		if names = append(names, s.Name); s.Name == stack {
			source, problems = s.Source, s.Problems
		}
	}
	for _, s := range st.Sources {
		if source != "" || s.Policy || len(s.Waiting) == 0 {
			continue
		}
		p, err := c.daemon().PlanRevision(ctx, s.Name, "")
		if err != nil {
			return "", nil, err
		}
		if slices.ContainsFunc(p.Steps, func(step plan.Step) bool { return step.Stack == stack }) {
			source = s.Name
			problems = slices.DeleteFunc(slices.Concat(p.Problems, p.Findings), func(p manifest.Problem) bool { return p.Stack != stack })
		}
	}
	denials = slices.DeleteFunc(slices.Clone(problems), func(p manifest.Problem) bool { return !isDenial(p) })
	switch {
	case source == "":
		err = api.NotFoundf("stack", stack, names)
	case len(denials) == 0 && manifest.HasErrors(problems):
		err = fmt.Errorf("policy has not seen %s, because it has an error; fix that first, as `gitopsctl plan` shows it", stack)
	case len(denials) == 0:
		err = fmt.Errorf("policy denies nothing in %s", stack)
	}
	return source, denials, err
}

// exemptionsFor returns the narrowest entries that cover some findings of a stack.
func exemptionsFor(source, stack string, findings []manifest.Problem) (entries []exemption) {
	for _, p := range findings {
		entry := exemption{Rule: p.Rule, Source: team.Of(source), Stack: stack, Service: p.Service, Path: p.Subject}
		if !slices.Contains(entries, entry) {
			entries = append(entries, entry)
		}
	}
	return entries
}

// exempt writes the file itself. No request can do that, so a credential that deploys cannot loosen policy.
func (c *cli) exempt(ctx context.Context, entries []exemption, yes bool) error {
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	layout, err := api.GetLayout.Call(limited, c.daemon(), api.StackQuery{})
	if err != nil || c.daemon().HasToken() || !layout.IsThisMachine() {
		return errors.Join(errors.New("run this command as root on the server, without a context or a token"), err)
	}
	info, err := api.GetPolicy.Call(limited, c.daemon(), struct{}{})
	nodes, nodesErr := c.daemon().Nodes(limited)
	if err := cmp.Or(err, nodesErr); err != nil {
		return err
	}
	isOtherServer := func(n api.NodeInfo) bool { return n.Role == state.RoleServer && n.ID != layout.Node }
	if info.Directory == "" || slices.ContainsFunc(nodes, isOtherServer) {
		c.writeExemptions(info, entries)
		return exit(exitDifferent)
	}
	if _, err := readPolicy(info.Directory); errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run this command as root", err)
	} else if err != nil {
		return err
	}
	if !yes {
		question := "this exempts " + entries[0].Stack + " from what is listed above, until " + entries[0].Until
		if err := c.flush(); err != nil {
			return err
		}
		if err := c.ask(ctx, strings.Replace(question, "until never", "permanently", 1), "--yes"); err != nil {
			return err
		}
	}
	file := filepath.Join(info.Directory, policy.ExemptionsFile)
	old, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	text, err := withExemptions(old, entries)
	if err == nil {
		err = maybe.WriteFile(file, text, 0o644)
	}
	if err != nil {
		return err
	}
	c.note("added %s to %s", state.Count(len(entries), "exemption"), file)
	return c.awaitAllowed(ctx, entries[0].Stack, len(info.Exemptions))
}

// awaitAllowed waits until the policy has more exemptions than before, and the stack was reviewed with them.
func (c *cli) awaitAllowed(ctx context.Context, stack string, before int) error {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	for {
		info, err := api.GetPolicy.Call(ctx, c.daemon(), struct{}{})
		if err != nil {
			return fmt.Errorf("the agent has not activated the file; see `gitopsctl status`: %w", err)
		}
		if len(info.Exemptions) > before {
			return await.Stack(ctx, c.daemon(), stack, func(s status.StackStatus) (string, error) {
				if i := slices.IndexFunc(s.Problems, isDenial); i >= 0 {
					return s.Problems[i].String(), nil
				}
				return "", nil
			})
		}
		ctxtime.Sleep(ctx, 100*time.Millisecond) // the next call reports the end of the context
	}
}

// withExemptions appends entries to the text of a valid exemptions.yaml, and keeps its comments.
func withExemptions(text []byte, entries []exemption) ([]byte, error) {
	var old, added yaml.Node
	if err := yaml.Unmarshal(text, &old); err != nil {
		return nil, err
	}
	if err := added.Encode(map[string][]exemption{"exemptions": entries}); err != nil {
		return nil, err
	}
	root := &added
	if len(old.Content) > 0 && len(old.Content[0].Content) == 2 { // the only key, and its list
		list := old.Content[0].Content[1]
		list.Kind, list.Tag, list.Value, list.Style = yaml.SequenceNode, "", "", 0
		list.Content, root = append(list.Content, added.Content[1].Content...), &old
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	err := errors.Join(encoder.Encode(root), encoder.Close())
	return out.Bytes(), err
}

// writeExemptions prints entries, and where they belong.
func (c *cli) writeExemptions(info api.PolicyInfo, entries []exemption) {
	place := cmp.Or(info.Directory, "the policy directory") + " on each server, where it applies within seconds"
	if info.Source != "" {
		place = "the source " + info.Source + ", push it, and run `gitopsctl sync " + info.Source + "`"
	}
	text, _ := withExemptions(nil, entries) // strings always encode
	fmt.Fprintf(c.out, "\nTo allow it by hand, add this to %s in %s:\n\n", policy.ExemptionsFile, report.CleanLine(place))
	for line := range strings.Lines(report.CleanText(string(text))) {
		fmt.Fprint(c.out, "  ", line)
	}
}

package ignored

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// Checkout is a work tree that stands for a source.
type Checkout struct {
	Client *api.Client
	// Options render it with the source's name and the listings of its stored variables.
	Options render.Options
}

// Change has the variables of one env file that differ from the stored ones, or one mounted file.
type Change struct {
	manifest.VariableSet
	Path     string   // of the file in the repository, or of the stack's directory if its data has moved
	IsMove   bool     // the variables have the new place of the stack's data
	Secret   string   // the name of a secret that is older than its file; an import does not store it
	Replaced []string // the variables that have another value now
	Surplus  []string // the stored variables that the file lacks
	Obstacle string   // why a mounted file cannot be stored
	isOnNode bool     // the node may have that file
}

// Changes returns what an import would store. It needs the role admin.
func (c Checkout) Changes(ctx context.Context) (changes []Change, err error) {
	layout, err := api.GetLayout.Call(ctx, c.Client, api.StackQuery{})
	if err != nil {
		return nil, err
	}
	secrets, err := c.Client.Secrets(ctx)
	if err != nil {
		return nil, err
	}
	opts := c.Options
	opts.Values = &manifest.Values{Deployed: opts.Values.Deployed} // a stored file would take the place of the local one
	stacks, _, err := render.Survey(ctx, opts)
	if err != nil {
		return nil, err
	}
	for i := range stacks {
		s := &stacks[i]
		if belongsElsewhere(s, stacks, layout) {
			continue
		}
		for _, secret := range secrets {
			file, isIgnored := s.SecretFiles[secret.Name]
			if info, err := os.Stat(filepath.Join(opts.Root, file)); isIgnored && err == nil && info.ModTime().After(secret.Since.Add(time.Second)) {
				change := Change{Path: file, Secret: secret.Name}
				change.Stack = s.Name
				changes = append(changes, change)
			}
		}
		for _, set := range s.Local {
			change, err := c.compare(ctx, s, set)
			if err != nil {
				return nil, err
			}
			if len(change.Variables)+len(change.Surplus) > 0 {
				changes = append(changes, change)
			}
		}
		files, err := c.compareFiles(ctx, s)
		if err != nil {
			return nil, err
		}
		changes = append(changes, files...)
	}
	moves, err := c.findMoves(ctx, stacks, layout)
	return append(changes, moves...), err
}

// belongsElsewhere reports whether the env files of a checkout may be those of another machine than a stack's.
func belongsElsewhere(s *render.StackSurvey, all []render.StackSurvey, layout api.Layout) bool {
	if s.Node == "" || layout.IsThisMachine() {
		return s.Node != "" && s.Node != layout.NodeName
	}
	return slices.ContainsFunc(all, func(other render.StackSurvey) bool { return other.Dir == s.Dir && other.Node != s.Node })
}

func isHostFact(name string) bool {
	return name == compose.HostPathsVariable || name == compose.SubnetsVariable
}

// compare looks for each variable of a file in the stack's scope, and then in those of its node and its source.
func (c Checkout) compare(ctx context.Context, s *render.StackSurvey, local manifest.VariableSet) (Change, error) {
	change := Change{Path: path.Join(s.Dir, cmp.Or(local.File, ".env"))}
	change.VariableScope = local.VariableScope
	sets := slices.DeleteFunc(slices.Clone(c.Options.Values.Sets), func(set manifest.VariableSet) bool {
		isSameFile := set.File == local.File && (set.Stack != "" || set.File == "") ||
			set.Stack == "" && path.Join(c.Options.Path, cmp.Or(set.File, ".env")) == change.Path
		return set.From != "" || set.Mounted || !set.AppliesTo(s.Name, s.Node) || !isSameFile
	})
	slices.SortFunc(sets, func(a, b manifest.VariableSet) int {
		return cmp.Or(cmp.Compare(b.Stack, a.Stack), cmp.Compare(b.Node, a.Node))
	})
	isEqual, isPlain := map[string]bool{}, map[string]bool{}
	for _, set := range slices.Backward(sets) {
		found, err := api.CompareVariables.Call(ctx, c.Client, manifest.VariableSet{VariableScope: set.VariableScope, Variables: local.Variables})
		if err != nil {
			return change, err
		}
		maps.Copy(isEqual, found)
		for _, v := range set.Variables {
			isPlain[v.Name] = v.Plain
			isLocal := slices.ContainsFunc(local.Variables, func(own manifest.Variable) bool { return own.Name == v.Name })
			if set.Stack != "" && !isLocal && !isHostFact(v.Name) {
				change.Surplus = append(change.Surplus, v.Name)
			}
		}
	}
	for _, v := range local.Variables {
		isSame, isStored := isEqual[v.Name]
		if v = v.Normalized(); !isSame || v.Plain && !isPlain[v.Name] {
			change.Variables = append(change.Variables, v)
		}
		if isStored && !isSame {
			change.Replaced = append(change.Replaced, v.Name)
		}
	}
	return change, nil
}

// Names returns the names of the variables, with a mark on those that are stored in clear text.
func (c Change) Names() (names []string) {
	for _, v := range c.Variables {
		if c.Mounted {
			v.Name = "(the file)"
		} else if v.Plain {
			v.Name += " (clear text)"
		}
		names = append(names, v.Name)
	}
	return names
}

// Problem describes the change for a plan. It shows no value.
func (c Change) Problem() manifest.Problem {
	p := manifest.Problem{Severity: manifest.Warn, Rule: RuleDiffers, Stack: c.Stack, File: c.Path}
	switch {
	case c.IsMove:
		p.Message = "the data that the stack uses in place has moved here; run `gitopsctl var import .` to store its new path"
	case c.Secret != "":
		p.Message = "this file is newer than its secret; run `gitopsctl secret set " + manifest.ShellWord(c.Secret) + " < " +
			manifest.ShellWord(c.Path) + "`"
	case c.Obstacle != "":
		p.Message = "Git ignores this, and it cannot be stored: " + c.Obstacle
		if c.isOnNode {
			p.Severity = manifest.Notice
		}
	case c.Mounted && len(c.Variables) > 0:
		p.Message = "Git ignores this mounted file, and the cluster does not have this version; run `gitopsctl var import .`"
	case len(c.Variables) > 0:
		p.Message = "the stored values differ from this file in " + state.ListSome(c.Names()) + "; run `gitopsctl var import .`"
	default:
		p.Severity, p.Message = manifest.Notice, c.surplusText()
	}
	return p
}

// Remark says what an import leaves undone, or is empty.
func (c Change) Remark() string {
	if c.Secret+c.Obstacle != "" {
		return c.Problem().Message
	} else if len(c.Surplus) > 0 {
		return c.surplusText()
	}
	return ""
}

// surplusText says how to remove the stored variables that the file lacks.
func (c Change) surplusText() string {
	scope := "--stack " + manifest.ShellWord(c.Stack)
	if c.Mounted {
		return "the checkout lacks this stored file; to remove it, run `gitopsctl var rm " + scope + " " +
			manifest.ShellWord(c.Surplus[0]) + "`"
	}
	if c.File != "" {
		scope += " --env-file " + manifest.ShellWord(c.File)
	}
	return "the file lacks the stored " + state.ListSome(c.Surplus) + "; to remove one, run `gitopsctl var rm " + scope + " NAME`"
}

// RuleDiffers is the rule of the problems about ignored files that differ from what the cluster has.
const RuleDiffers = "ignored-differs"

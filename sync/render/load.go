package render

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"runtime"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Load renders a tree. Errors in its files are among the bundle's problems. Load itself fails only if Root or Path
// is missing, the tree exceeds its limits, or ctx ends.
//
// An error without a stack, as in gitops.yaml, fails the whole revision. Stacks is then empty, and Found has only
// what discovery found.
//
// The bundle may share maps with the cache, so they must not be modified.
func Load(ctx context.Context, o Options) (*manifest.Bundle, error) {
	l, plans, err := Open(ctx, o)
	if err != nil {
		return nil, err
	}
	rendered, err := l.renderAll(ctx, plans)
	if err != nil {
		return nil, err
	}
	if err := l.renderUsers(ctx, plans, rendered); err != nil {
		return nil, err
	}
	o.Cache.retain(plans)
	return l.assemble(plans, rendered), nil
}

// Loader is one load of a tree. It is exported for tools that try other groupings of files; see [Open].
type Loader struct {
	opts           Options
	defaultReader  DefaultReader
	readers        map[string]Reader // by format
	tree           *Tree             // for reads that concern no single stack
	base           string            // the source's path, resolved
	settings       *settings.File
	sharedKey      string             // identifies the settings that apply to all stacks
	problems       []manifest.Problem // those that concern no single stack
	hasBadSettings bool               // gitops.yaml has an error, so nothing renders
	candidates     []Candidate        // the files of the default format that discovery saw
	deployables    []deployable       // those of other formats
	links          []link

	sets     map[string][]manifest.VariableSet // stored variables by [manifest.VariableScope.Owner]
	deployed func() []manifest.DeployedStack
	needs    *stackvalues.Needs  // nil unless this is a survey
	disguise string              // see withMarkers
	commit   map[string]string   // see render
	assumed  map[assumption]bool // see withAssumptions

	generated  func() (*manifest.GeneratedStore, error)
	memories   map[string]*manifest.GeneratedMemory // of the stacks that this load has rendered; see renderUsers
	stackNames []string                             // of the plans
}

// Open reads gitops.yaml and finds the stacks of a tree, without reading them.
func Open(ctx context.Context, o Options) (*Loader, []Plan, error) {
	o.Limits, o.Values = o.Limits.WithDefaults(), cmp.Or(o.Values, &manifest.Values{})
	l := &Loader{opts: o, sets: map[string][]manifest.VariableSet{}}
	if err := l.indexReaders(); err != nil {
		return nil, nil, err
	}
	if err := l.openTree(ctx); err != nil {
		return nil, nil, err
	}
	for _, set := range o.Values.Sets {
		l.sets[set.Owner()] = append(l.sets[set.Owner()], set)
	}
	l.deployed = func() []manifest.DeployedStack { return nil }
	if o.Values.Deployed != nil {
		l.deployed = sync.OnceValue(o.Values.Deployed)
	}
	l.generated = sync.OnceValues(l.readStored)
	l.readSettings()
	plans, err := l.planStacks()
	for i := range plans {
		l.stackNames = append(l.stackNames, cmp.Or(plans[i].Name, l.defaultName(plans[i].Dir)))
	}
	return l, plans, err
}

// Tree returns a new view of the repository.
func (l *Loader) Tree() *Tree { return l.tree.Fork() }

// Base returns the source's path, with symbolic links resolved.
func (l *Loader) Base() string { return l.base }

func (l *Loader) indexReaders() error {
	if len(l.opts.Readers) > 0 {
		l.defaultReader, _ = l.opts.Readers[0].(DefaultReader)
	}
	if l.defaultReader == nil {
		return errors.New("the first of Options.Readers must be a DefaultReader")
	}
	l.readers = map[string]Reader{}
	for _, r := range l.opts.Readers {
		name := r.Format().Name
		if name == "" || l.readers[name] != nil {
			return fmt.Errorf("format name %q is empty or used twice in Options.Readers", name)
		}
		l.readers[name] = r
	}
	return nil
}

func (l *Loader) openTree(ctx context.Context) (err error) {
	o := &l.opts
	l.tree, err = checkout.Open(ctx, checkout.Config{
		Root: o.Root, Limits: o.Limits, Hash: o.Hash, Omitted: o.Omitted, Links: o.Links, Ignored: o.Ignored,
	})
	if err != nil {
		return err
	}
	l.base, err = l.tree.Resolve("./" + o.Path)
	if errors.Is(err, checkout.ErrOutside) {
		return fmt.Errorf("path %s is outside the repository", o.Path)
	}
	if err != nil {
		return fmt.Errorf("path %s is not in the repository: %w", o.Path, checkout.WithoutPath(err))
	}
	if info, err := l.tree.Stat(l.base); err != nil || !info.IsDir() {
		return fmt.Errorf("path %s is not a directory in the repository: %w", o.Path, fs.ErrNotExist)
	}
	return nil
}

// readSettings reads gitops.yaml if it exists, and records its problems.
func (l *Loader) readSettings() {
	file := path.Join(l.base, settings.FileName)
	l.settings = &settings.File{Path: file}
	l.noteIgnoredSettings(file)
	data, err := l.tree.Read(file)
	if l.opts.Settings != nil {
		data, err = l.opts.Settings, nil
	}
	var faults []*diag.Fault
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		faults = append(faults, diag.Faultf(0, "settings", "%v", err))
	default:
		var formats []string
		for _, r := range l.opts.Readers {
			formats = append(formats, r.Format().Name)
		}
		l.settings, faults = settings.Parse(file, data, formats)
		if fault := l.settings.CheckCluster(l.hostCluster()); fault != nil && !l.opts.AllStacks {
			faults = append(faults, fault)
		}
	}
	for _, f := range faults {
		l.problems = append(l.problems, *l.settingsError(f.Line, f.Rule, f.Message))
	}
	l.hasBadSettings = len(faults) > 0
}

func (l *Loader) settingsError(line int, rule, message string) *manifest.Problem {
	return &manifest.Problem{Severity: manifest.Error, Rule: rule, File: l.settings.Path, Line: line, Message: message}
}

// scope returns gitops.yaml as it applies to a plan.
func (l *Loader) scope(p Plan) settings.Scope {
	return settings.Scope{File: l.settings, Entry: p.Entry, Line: p.Line, Cluster: l.opts.Cluster, NodeVars: p.nodeVars}
}

// renderAll renders the plans in parallel. The results are in the order of the plans.
func (l *Loader) renderAll(ctx context.Context, plans []Plan) ([]*Rendering, error) {
	out := make([]*Rendering, len(plans))
	l.sharedKey = l.sharedSettingsKey()
	var group errgroup.Group
	group.SetLimit(runtime.GOMAXPROCS(0))
	for i := range plans {
		if ctx.Err() != nil {
			break
		}
		if out[i] = l.tryReuse(&plans[i]); out[i] != nil {
			continue
		}
		group.Go(func() (err error) {
			out[i], err = l.renderCached(ctx, &plans[i])
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("render the stacks: %w", err)
	}
	return out, nil
}

package compose

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Options say what to load.
type Options struct {
	Root string // absolute directory of the tree: an immutable checkout, or a person's work tree
	Path string // subdirectory that holds the stacks; empty = the whole tree
	// Files makes one stack of these files (relative to Root, merged in order) and looks at no other: for one file of a person's choice.
	Files []string

	Source   string // the source's name: that of a stack at the root of the tree
	Revision manifest.Revision
	Cluster  string            // picks the entries of gitops.yaml under clusters:
	Vars     map[string]string // win over .env and gitops.yaml
	Profiles []string          // switched on, besides those of gitops.yaml

	// Hash is the object hash of a path of the commit (of a file, a directory or a link); false = the commit does not have it. What has one and
	// is not below Root was left out there. It is called from several goroutines at once. Nil for a work tree: then nothing is cached.
	Hash  func(path string) (string, bool)
	Cache *Cache // keeps what was rendered for the next Load; may be nil

	// Omitted describes the entries of the commit that the checkout lacks, with rules that begin with
	// manifest.RuleTree. They are reported for each stack that mounts them.
	Omitted []manifest.Problem

	Limits Limits // zero fields have their defaults

	// Values are the cluster's stored variables, SOPS keys and deployed stacks; may be nil.
	Values *manifest.Values
	// SkipDecryption renders SOPS files without their values, for checks that have no key.
	SkipDecryption bool
	// Ignored lists the files and directories of a work tree that a commit would lack, relative to Root.
	Ignored []string
	// Settings replaces the content of gitops.yaml unless it is nil.
	Settings []byte
}

// Limits bound what a tree may ask for. A thing over its limit is a Problem, or an error of Load where no stack could be named.
type Limits struct {
	FileSize     int64 // bytes of a file that is parsed; default 1 MiB
	ContentFiles int   // files of one mounted directory; default 5,000
	ContentSize  int64 // bytes of one mounted directory; default 1 GiB, or MountedFileSize if that is larger
	Stacks       int   // default 5,000
	Services     int   // of one stack; default 500
	Ports        int   // published by one stack, each of a range; default 32,768: half of what a machine has
	Units        int   // YAML files of one stack, with those it includes and extends; default 200
	Directories  int   // of the tree; default 50,000

	MountedFileSize int64 // bytes of one mounted file or config; default DefaultMountedFileSize
}

// DefaultMountedFileSize is the default size limit of a mounted repository file.
const DefaultMountedFileSize = 100 << 20

// ParseSize reads a positive size for [Limits], such as 200MiB or 1g.
func ParseSize(text string) (int64, error) {
	size, err := parseBytes(text)
	if err != nil || size <= 0 {
		return 0, fmt.Errorf("invalid size %q; use a value such as 200MiB", text)
	}
	return int64(size), nil
}

func (l Limits) withDefaults() Limits {
	set := func(v *int, d int) {
		if *v == 0 {
			*v = d
		}
	}
	if l.FileSize == 0 {
		l.FileSize = 1 << 20
	}
	l.MountedFileSize = cmp.Or(l.MountedFileSize, DefaultMountedFileSize)
	l.ContentSize = cmp.Or(l.ContentSize, max(1<<30, l.MountedFileSize))
	set(&l.ContentFiles, 5000)
	set(&l.Stacks, 5000)
	set(&l.Services, 500)
	set(&l.Ports, 32_768)
	set(&l.Units, 200)
	set(&l.Directories, 50_000)
	return l
}

// Load renders a tree. What is wrong with the files is among the Bundle's Problems; the error is for what kept Load from looking at all:
// a missing Root or Path, a tree over its limits, or the end of ctx.
//
// The maps of a Bundle may be shared with the Cache: they are for reading.
//
// A Problem without a stack (gitops.yaml does not read) means that the revision as a whole does not render: then Stacks is empty and Found
// holds what the layout alone tells.
func Load(ctx context.Context, o Options) (*manifest.Bundle, error) {
	l, plans, err := planStacks(ctx, o)
	if err != nil {
		return nil, err
	}
	rendered, err := l.renderAll(ctx, plans)
	if err != nil {
		return nil, err
	}
	o.Cache.forget(plans)
	l.problems = slices.Concat(l.problems, l.skippedNotices(l.unusedFiles(plans, rendered)),
		ignoredNotice(l.ignoredByDiscovery()))
	waves := map[string]int{}
	for i, r := range rendered {
		if wave := plans[i].entry.Wave; wave != 0 {
			waves[r.found.Name] = wave
		}
	}
	return l.assemble(rendered, waves), nil
}

// planStacks reads gitops.yaml and finds the stacks.
func planStacks(ctx context.Context, o Options) (*loading, []plan, error) {
	l, err := newLoader(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	if err := l.readSettings(); err != nil {
		return nil, nil, err
	}
	plans, err := l.layout()
	return l, plans, err
}

// inWaves has the stacks of each wave wait for those of the one before it, as if dependsOn named them.
func inWaves(b *manifest.Bundle, waves map[string]int) {
	if len(waves) == 0 {
		return
	}
	members := map[int][]string{}
	for _, f := range b.Found {
		members[waves[f.Name]] = append(members[waves[f.Name]], f.Name)
	}
	order := slices.Sorted(maps.Keys(members))
	for i := range b.Stacks {
		s := &b.Stacks[i]
		if at, _ := slices.BinarySearch(order, waves[s.Name]); at > 0 {
			s.DependsOn = sorted(slices.Concat(s.DependsOn, members[order[at-1]]))
		}
	}
}

// loading is one Load.
type loading struct {
	opts      Options
	tree      *checkout // for what concerns no single stack
	base      string
	settings  *settings
	sharedKey string             // identifies the settings that apply to all stacks
	problems  []manifest.Problem // of no single stack
	broken    bool               // gitops.yaml does not read: nothing renders

	sets      map[string][]manifest.VariableSet // by stack; "" for the source
	deployed  func() []manifest.DeployedStack
	seenFiles []candidate
	needs     *needs // set during a survey
}

func newLoader(ctx context.Context, o Options) (*loading, error) {
	o.Limits = o.Limits.withDefaults()
	t, err := newCheckout(o.Root, o.Limits, o.Hash)
	if err != nil {
		return nil, err
	}
	t.canceled, t.omitted = ctx.Err, o.Omitted
	if o.Hash == nil {
		t.omitted = slices.Concat(o.Omitted, t.submodules())
	}
	for _, name := range o.Ignored {
		t.ignored[path.Clean(name)] = true
	}
	base := path.Clean("./" + o.Path)
	real, err := t.resolve(base)
	if errors.Is(err, errOutside) {
		return nil, fmt.Errorf("path %s is outside the repository", o.Path)
	}
	if err != nil {
		return nil, fmt.Errorf("path %s is not in the repository: %w", o.Path, bare(err))
	}
	if info, err := t.stat(real); err != nil || !info.IsDir() {
		return nil, fmt.Errorf("path %s is not a directory in the repository: %w", o.Path, fs.ErrNotExist)
	}
	o.Values = cmp.Or(o.Values, &manifest.Values{})
	l := &loading{opts: o, tree: t, base: real, settings: &settings{}, sets: map[string][]manifest.VariableSet{}}
	for _, set := range o.Values.Sets {
		l.sets[set.Stack] = append(l.sets[set.Stack], set)
	}
	l.deployed = func() []manifest.DeployedStack { return nil }
	if o.Values.Deployed != nil {
		l.deployed = sync.OnceValue(o.Values.Deployed)
	}
	return l, nil
}

// plan is one stack as the layout found it: which files make it, and what gitops.yaml says of it.
type plan struct {
	name     string // empty: the file's name:, else the directory's
	dir      string // relative to the root
	files    []string
	entry    stackEntry
	line     int  // of the entry in gitops.yaml; 0 = found by the layout
	declared bool // by gitops.yaml or Options.Files: never part of another stack
	problem  *manifest.Problem

	platform    string // for services that name none
	isAmbiguous bool   // discovery alone cannot select its files
}

// rendering is the outcome of one plan.
type rendering struct {
	found    manifest.FoundStack
	stack    *manifest.Stack // nil with an error among problems
	problems []manifest.Problem
	blobs    map[string]manifest.BlobRef
	former   []manifest.FormerMount
	reads    []string // YAML files other than its own that it includes or extends
	unread   []byte   // the text of files that are no YAML: what they would include can only be guessed
	declared bool
	named    manifest.Pos // where the name was given

	conditions []func(*loading) bool // on the cluster, under which it can be reused
	dropped    bool                  // it turned out not to be a stack
	survey     *StackSurvey
}

func (l *loading) renderAll(ctx context.Context, plans []plan) ([]*rendering, error) {
	out := make([]*rendering, len(plans))
	l.sharedKey = l.sharedSettingsKey()
	var group errgroup.Group
	group.SetLimit(runtime.GOMAXPROCS(0))
	for i := range plans {
		if ctx.Err() != nil {
			break
		}
		if out[i] = l.reuse(&plans[i]); out[i] != nil {
			continue
		}
		group.Go(func() error {
			r, err := l.cached(ctx, &plans[i])
			out[i] = r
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

// assemble drops the parts of other stacks, judges what concerns several stacks, and puts all in order.
func (l *loading) assemble(all []*rendering, waves map[string]int) *manifest.Bundle {
	b := &manifest.Bundle{Source: l.opts.Source,
		Revision: l.opts.Revision, Settings: l.settings.bundle(), Blobs: map[string]manifest.BlobRef{}}
	kept, parts := withoutParts(all)
	problems := append(slices.Clone(l.problems), parts...)
	double := sameNames(kept)
	slices.SortStableFunc(kept, func(a, b *rendering) int {
		return cmp.Or(strings.Compare(a.found.Name, b.found.Name), strings.Compare(a.found.Dir, b.found.Dir))
	})
	b.Found, b.Stacks = slices.Grow(b.Found, len(kept)), slices.Grow(b.Stacks, len(kept))
	for _, r := range kept {
		b.Found = append(b.Found, r.found)
		if p, ok := double[r]; ok {
			problems = append(problems, p)
			continue
		}
		problems = append(problems, r.problems...)
		if r.stack == nil || l.broken {
			continue
		}
		b.Stacks = append(b.Stacks, handOut(r.stack))
		maps.Copy(b.Blobs, r.blobs)
		if len(r.former) > 0 {
			if b.FormerMounts == nil {
				b.FormerMounts = map[string][]manifest.FormerMount{}
			}
			b.FormerMounts[r.found.Name] = r.former
		}
	}
	problems = append(problems, sharedPorts(b)...)
	problems = append(problems, sharedVolumes(b)...)
	inWaves(b, waves)
	problems = append(problems, unknownStacks(b)...)
	problems = append(problems, l.settings.addAutomation(b)...)
	problems = dropProxyNotices(b, problems)
	manifest.SortProblems(problems)
	b.Problems = slices.Compact(problems)
	return b
}

// handOut copies a stack as far as the caller will change it: a cached rendering stays what it is. Maps are shared and not to be
// written to.
func handOut(s *manifest.Stack) manifest.Stack {
	out := *s
	out.Secrets = slices.Clone(s.Secrets)
	out.Networks = slices.Clone(s.Networks)
	out.Volumes = slices.Clone(s.Volumes)
	out.Services = slices.Clone(s.Services)
	for i := range out.Services {
		svc := &out.Services[i]
		svc.Containers = slices.Clone(svc.Containers)
		for j := range svc.Containers {
			c := &svc.Containers[j]
			c.Secrets = slices.Clone(c.Secrets)
			c.Mounts = slices.Clone(c.Mounts)
			if c.Health != nil {
				h := *c.Health
				c.Health = &h
			}
			if c.Probe != nil {
				p := *c.Probe
				c.Probe = &p
			}
			if c.Readiness != nil {
				c.Readiness = new(*c.Readiness)
			}
		}
	}
	return out
}

// mentions says whether the stack's files that do not read hold the path of another file. While they are broken, what they used to include must
// not turn into stacks of its own and start.
func (r *rendering) mentions(file string) bool {
	if len(r.unread) == 0 {
		return false
	}
	rel, err := filepath.Rel(filepath.FromSlash(r.found.Dir), filepath.FromSlash(file))
	return err == nil && bytes.Contains(r.unread, []byte(filepath.ToSlash(rel)))
}

// withoutParts leaves out the directories whose files belong to a stack elsewhere by include or extends. Files that only point at each
// other stay: their own rendering tells of the cycle.
func withoutParts(all []*rendering) ([]*rendering, []manifest.Problem) {
	owner := map[string]*rendering{} // by file
	for _, r := range all {
		for _, f := range r.found.Files {
			if !slices.Contains(r.reads, f) || owner[f] == nil { // COMPOSE_FILE can name the file of another directory
				owner[f] = r
			}
		}
	}
	into := map[*rendering]*rendering{} // part -> the stack that uses it
	for _, r := range all {
		for _, f := range r.reads {
			if part := owner[f]; part != nil && part != r && !part.declared && into[part] == nil {
				into[part] = r
			}
		}
	}
	for _, r := range all {
		if len(r.unread) == 0 {
			continue
		}
		for f, part := range owner {
			if part != r && !part.declared && into[part] == nil && r.mentions(f) {
				into[part] = r
			}
		}
	}
	var kept []*rendering
	var notices []manifest.Problem
	for _, r := range all {
		if r.dropped {
			notice := r.problems[0]
			notice.Stack = ""
			notices = append(notices, notice)
			continue
		}
		user, steps := into[r], 0
		for user != nil && into[user] != nil && steps < len(all) {
			user, steps = into[user], steps+1
		}
		if user == nil || into[user] != nil {
			kept = append(kept, r)
			continue
		}
		notices = append(notices, manifest.Problem{Severity: manifest.Notice, Rule: "part", File: r.found.Files[0],
			Message: fmt.Sprintf("this file is part of stack %s (%s); to also deploy it separately, "+
				"list its path under stacks: in %s",
				user.found.Name, user.found.Files[0], settingsFile)})
	}
	return kept, notices
}

// sameNames finds the stacks whose name another one has too.
func sameNames(all []*rendering) map[*rendering]manifest.Problem {
	byName := map[string][]*rendering{}
	for _, r := range all {
		byName[r.found.Name] = append(byName[r.found.Name], r)
	}
	out := map[*rendering]manifest.Problem{}
	for name, rs := range byName {
		if len(rs) < 2 {
			continue
		}
		for i, r := range rs {
			other := rs[(i+1)%len(rs)]
			where := other.named.File
			if other.named.Line > 0 {
				where += fmt.Sprintf(":%d", other.named.Line)
			}
			out[r] = manifest.Problem{Severity: manifest.Error, Rule: "stack-name-twice", Stack: name, File: r.named.File, Line: r.named.Line,
				Message: fmt.Sprintf("stack name %q is also used by %s, so neither stack is rendered; "+
					"set a different top-level name in one of them",
					name, where)}
		}
	}
	return out
}

type portKey struct {
	port  uint16
	proto string
}

// publisher is a stack that publishes a port.
type publisher struct {
	stack     *manifest.Stack
	service   string   // the first one that does
	addresses []string // of the host; an empty one means all
}

// sharedPorts warns about stacks that publish the same port.
func sharedPorts(b *manifest.Bundle) []manifest.Problem {
	ports := map[portKey][]publisher{}
	for i := range b.Stacks {
		s := &b.Stacks[i]
		for j := range s.Services {
			for _, p := range s.Services[j].Ports {
				k := portKey{p.Published, p.Proto()}
				if n := len(ports[k]); n == 0 || ports[k][n-1].stack != s {
					ports[k] = append(ports[k], publisher{stack: s, service: s.Services[j].Name})
				}
				last := &ports[k][len(ports[k])-1]
				last.addresses = append(last.addresses, strings.TrimPrefix(p.HostIP, "0.0.0.0"))
			}
		}
	}
	var out []manifest.Problem
	for k, all := range ports {
		for i, p := range all {
			for n := 1; n < len(all) && k.port != 0; n++ {
				if other := all[(i+n)%len(all)]; meet(p.addresses, other.addresses) {
					pos := p.stack.Origin(p.service + ".ports")
					out = append(out, manifest.Problem{
						Severity: manifest.Warn, Rule: "port-shared",
						Stack: p.stack.Name, File: pos.File, Line: pos.Line,
						Message: fmt.Sprintf("port %d/%s is also published by stack %s, "+
							"so it stays node-local and the two cannot share a node; use different ports",
							k.port, k.proto, other.stack.Name),
					})
					break
				}
			}
		}
	}
	return out
}

func meet(a, b []string) bool {
	return slices.Contains(a, "") || slices.Contains(b, "") ||
		slices.ContainsFunc(a, func(ip string) bool { return slices.Contains(b, ip) })
}

// unknownStacks finds dependsOn that names no stack of the revision, and circles.
func unknownStacks(b *manifest.Bundle) []manifest.Problem {
	found := map[string]bool{}
	for _, f := range b.Found {
		found[f.Name] = true
	}
	var out []manifest.Problem
	graph := map[string][]string{}
	for i := range b.Stacks {
		s := &b.Stacks[i]
		if len(s.DependsOn) > 0 {
			graph[s.Name] = s.DependsOn
		}
		for _, d := range s.DependsOn {
			if !found[d] {
				pos := s.Origin("dependsOn")
				out = append(out,
					manifest.Problem{Severity: manifest.Warn, Rule: "depends-on-unknown", Stack: s.Name, File: pos.File, Line: pos.Line,
						Message: fmt.Sprintf("dependsOn: stack %q is not in this revision; "+
							"this stack waits until another source deploys it", d)})
			}
		}
	}
	if circle := manifest.Cycle(graph); circle != nil {
		for _, name := range circle[1:] {
			for i := range b.Stacks {
				if s := &b.Stacks[i]; s.Name == name {
					pos := s.Origin("dependsOn")
					out = append(out,
						manifest.Problem{Severity: manifest.Error, Rule: "depends-on-circle", Stack: name, File: pos.File, Line: pos.Line,
							Message: "dependency cycle between stacks: " + strings.Join(circle,
								" -> ") + "; remove a dependsOn entry or a wave"})
				}
			}
		}
		b.Stacks = slices.DeleteFunc(b.Stacks, func(s manifest.Stack) bool { return slices.Contains(circle, s.Name) })
	}
	return out
}

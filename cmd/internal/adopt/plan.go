package adopt

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var anonymousName = regexp.MustCompile(`^[0-9a-f]{64}$`)

type transfer struct{ From, To string }

// plan maps what Docker runs to what the stack declares.
type plan struct {
	stack   string
	project *project
	layout  api.Layout

	copies      []transfer
	volumes     []state.Volume
	hostnames   []api.AdoptedHostname
	images      map[string]container // reference to a container that runs it
	secrets     map[string]string    // name to file
	checkouts   map[string]string    // the path in Docker of each writable repository mount
	differences []string             // each needs --force
}

func newPlan(stack string, from *project, layout api.Layout) (*plan, error) {
	p := &plan{stack: stack, project: from, layout: layout, images: map[string]container{}, secrets: map[string]string{}}
	p.checkouts = map[string]string{}
	for _, w := range layout.Written {
		if !layout.IsEjected || w.Node != "" { // otherwise the cutover sets them aside
			p.differ("the stack has written to %s before, and would get those files instead of Docker's; move %s away",
				w.Source, w.Location())
		}
	}
	for _, c := range from.containers {
		target, exists := layout.Containers[c.service()]
		if !exists {
			if c.State.Running {
				p.differ("service %s is not in the stack; commit it, or enable its profile", c.service())
			}
			continue
		}
		p.addImage(c, target.Image)
		p.addHostname(c, target)
		if target.Process == nil {
			p.differ("the daemon is too old to compare commands, variables and addresses; upgrade it")
		} else {
			p.compareProcess(c, target.Process)
		}
		for _, m := range c.Mounts {
			if err := p.addMount(c, m, target); err != nil {
				return nil, fmt.Errorf("service %s, mount %s: %w", c.service(), m.Destination, err)
			}
		}
	}
	p.checkUnmountedData()
	var err error
	p.copies, err = mergeCopies(p.copies)
	return p, err
}

func (p *plan) differ(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.differences, text) {
		p.differences = append(p.differences, text)
	}
}

// checkUnmountedData reports the data of services without a container, because data is found through mounts.
func (p *plan) checkUnmountedData() {
	for _, name := range state.Keys(p.layout.Containers) {
		if slices.ContainsFunc(p.project.containers, func(c container) bool { return c.service() == name }) {
			continue
		}
		mounts := p.layout.Containers[name].Mounts
		for _, target := range state.Keys(mounts) {
			to := mounts[target]
			isCopied := slices.ContainsFunc(p.copies, func(t transfer) bool { return data.IsWithin(to.Path, t.To) })
			if to.Path != "" && to.Volume != nil && to.Volume.Kind != manifest.MountBind && !isCopied {
				p.differ("service %s has no container, so its data at %s would not be copied; "+
					"run `docker compose create --no-recreate %[1]s`", name, target)
			}
		}
	}
}

func normalizeImage(ref string) string {
	if named, err := reference.ParseDockerRef(ref); err == nil {
		return named.String()
	}
	return ref
}

func (p *plan) addImage(c container, wanted string) {
	switch running := normalizeImage(c.Config.Image); {
	case wanted == "":
	case running != normalizeImage(wanted):
		p.differ("service %s runs %s, but the commit has %s", c.service(), c.Config.Image, wanted)
	case !strings.Contains(running, "@"): // docker save does not keep a registry's digest
		p.images[running] = c
	}
}

// addHostname keeps the name that Docker gave a container with data, because its program may find the data by it.
func (p *plan) addHostname(c container, target api.ContainerLayout) {
	hasData := slices.ContainsFunc(c.Mounts, func(m mount) bool { return m.RW && !m.isDockerSocket() })
	isGenerated := c.Config.Hostname != "" && strings.HasPrefix(c.ID, c.Config.Hostname)
	if hasData && isGenerated && target.Service == c.service() {
		p.hostnames = append(p.hostnames, api.AdoptedHostname{Service: c.service(), Slot: c.slot(), Name: c.Config.Hostname})
	}
}

func (p *plan) addMount(c container, m mount, target api.ContainerLayout) error {
	if m.Type != "volume" && m.Type != "bind" {
		return nil
	}
	to, isDeclared := target.Mounts[filepath.Clean(m.Destination)]
	if !isDeclared && anonymousName.MatchString(m.Name) {
		to, isDeclared = anonymousVolume(p.layout.DataRoot, p.stack, c, m, target.Service), true
	}
	if to.Volume != nil && !slices.Contains(p.volumes, *to.Volume) {
		p.volumes = append(p.volumes, *to.Volume)
	}
	source := cmp.Or(p.project.volumes[m.Name].Mountpoint, m.Source)
	if m.RW && to.ReadOnly {
		p.differ("service %s can write to %s under Docker, but would get it read-only; add :ro if it only reads, "+
			"or mount a volume where it writes", c.service(), m.Destination)
	}
	if to.Checkout != "" {
		p.checkouts[to.Checkout] = resolve(source)
	}
	switch {
	case !isDeclared:
		p.differ("service %s mounts %s at %s, but the commit does not", c.service(), source, m.Destination)
	case to.Secret != "":
		p.secrets[to.Secret] = source
	case to.Committed != "":
		return p.compareWithCommit(source, filepath.Clean(m.Destination), target)
	case to.Path == "" && p.project.volumes[m.Name].isDirectory():
		p.differ("the commit mounts other storage in place of volume %s, so its data would not be copied", m.Name)
	case to.Path == "" || isSameFile(source, to.Path):
	case m.Type == "volume" && !p.project.volumes[m.Name].isDirectory():
		p.differ("volume %s has a driver or options that the commit lacks, so it would start empty", m.Name)
	default:
		return p.addCopy(source, to.Path)
	}
	return nil
}

func anonymousVolume(dataRoot, stack string, c container, m mount, service string) api.MountLayout {
	declared := manifest.Mount{Kind: manifest.MountAnonymous, Target: filepath.Clean(m.Destination)}
	record := state.Volume{
		Name: data.VolumeName(stack, c.service(), c.slot(), declared),
		Kind: declared.Kind, Stack: stack, Service: service, Slot: c.slot(), Own: true,
	}
	return api.MountLayout{Path: volume.Dir(dataRoot, "", record), Volume: &record}
}

func (p *plan) addCopy(source, destination string) error {
	resolved, err := filepath.EvalSymlinks(source)
	if err != nil {
		return fmt.Errorf("%w; run adopt as root on the machine that runs the project", err)
	}
	if data.IsWithin(destination, resolved) {
		return fmt.Errorf("cannot copy %s into itself; set another dataRoot", source)
	}
	entries, err := os.ReadDir(destination)
	hasData := len(entries) > 0 || (err != nil && !os.IsNotExist(err))
	if hasData && !p.layout.IsEjected { // the cutover sets the stale data of an ejected stack aside
		return fmt.Errorf("%s already has data, which adopt never overwrites; move it away first", destination)
	}
	for _, other := range p.project.others {
		if slices.ContainsFunc(other.Mounts, func(m mount) bool { return m.overlaps(source) }) {
			p.differ("container %s also mounts %s and would keep using the old copy; "+
				"stop it, or adopt its project in the same command", other.name(), source)
		}
	}
	p.checkInPlaceMounts(source)
	p.checkOuterMounts(resolved)
	p.copies = append(p.copies, transfer{resolved, destination})
	return nil
}

// overlaps reports whether a mount shows some of the files at a path. It ignores the system directories
// that monitoring tools mount.
func (m mount) overlaps(name string) bool {
	isSystem := func(name string) bool {
		return slices.Contains([]string{"", "/var/lib/docker"}, strings.TrimSuffix(name, "/"))
	}
	if isSystem(m.Source) || isSystem(name) {
		return false
	}
	source, name := resolve(m.Source), resolve(name)
	return data.IsWithin(source, name) || data.IsWithin(name, source)
}

// resolve follows the symbolic links in a path that exists.
func resolve(name string) string {
	if resolved, err := filepath.EvalSymlinks(name); err == nil {
		return resolved
	}
	return name
}

// checkInPlaceMounts reports the project's services that reach copied data through an absolute path.
func (p *plan) checkInPlaceMounts(source string) {
	for _, c := range p.project.containers {
		for _, m := range c.Mounts {
			to := p.layout.Containers[c.service()].Mounts[filepath.Clean(m.Destination)]
			if to.Path != "" && m.overlaps(source) && isSameFile(m.Source, to.Path) {
				p.differ("service %s mounts %s and would keep using the old copy of %s; "+
					"mount that data the same way in all services", c.service(), m.Source, source)
			}
		}
	}
}

// checkOuterMounts reports the project's services that see copied data below a mounted directory, and would no longer.
func (p *plan) checkOuterMounts(source string) {
	for _, c := range p.project.containers {
		declared := p.layout.Containers[c.service()].Mounts
		for _, m := range c.Mounts {
			outer := filepath.Clean(m.Destination)
			rest, isBelow := strings.CutPrefix(source, resolve(m.Source)+"/")
			target := filepath.Join(outer, rest)
			isMounted := slices.ContainsFunc(state.Keys(declared), func(at string) bool {
				return len(at) > len(outer) && data.IsWithin(target, at)
			})
			if isBelow && declared[outer].Committed != "" && !isMounted {
				p.differ("service %s sees %s at %s, and would no longer; mount it there, and let both services run on "+
					"one node", c.service(), source, target)
			}
		}
	}
}

// mergeCopies drops the copies that another one includes.
func mergeCopies(copies []transfer) (merged []transfer, err error) {
	copies = slices.Clone(copies)
	slices.SortFunc(copies, func(a, b transfer) int { return cmp.Compare(a.To, b.To) })
	for _, t := range copies {
		i := slices.IndexFunc(merged, func(outer transfer) bool { return data.IsWithin(t.To, outer.To) })
		if i < 0 {
			merged = append(merged, t)
		} else if outer := merged[i]; t.From != outer.From+strings.TrimPrefix(t.To, outer.To) {
			return nil, fmt.Errorf("both %s and %s would be copied to %s; mount them from separate paths",
				outer.From, t.From, t.To)
		}
	}
	return merged, nil
}

// checkSharedWith reports the copied data that a service of another adopted project would no longer see.
func (p *plan) checkSharedWith(other *plan) {
	for _, c := range other.project.containers {
		for _, m := range c.Mounts {
			to, source := other.layout.Containers[c.service()].Mounts[filepath.Clean(m.Destination)], resolve(m.Source)
			for _, t := range p.copies {
				if m.overlaps(t.From) && (!data.IsWithin(source, t.From) || to.Path != t.To+source[len(t.From):]) {
					p.differ("service %s of stack %s would no longer share %s; mount it by its absolute path in both",
						c.service(), other.stack, t.From)
				}
			}
		}
	}
}

// compareWithCommit reports the first file of a mounted directory that the stack would not get.
func (p *plan) compareWithCommit(source, target string, container api.ContainerLayout) error {
	to := container.Mounts[target]
	source, err := filepath.EvalSymlinks(source)
	if err != nil {
		return err
	}
	committed, ignored := to.Committed, p.project.ignoredIn(source)
	p.checkDeletedFiles(source, committed)
	return filepath.WalkDir(source, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isSeparate := p.project.isSeparate(source, name)
		if isSeparate && entry.IsDir() {
			return fs.SkipDir
		}
		if isSeparate || !entry.Type().IsRegular() || hasSameContent(name, committed+name[len(source):]) {
			return nil
		}
		_, absent := os.Lstat(committed + name[len(source):])
		isIgnored := absent != nil && slices.ContainsFunc(ignored, func(rel string) bool { return data.IsWithin(name, filepath.Join(source, rel)) })
		_, isStored := container.Mounts[target+name[len(source):]]
		advice := "commit it, or list it in .gitignore"
		switch {
		case isIgnored && isStored, isIgnored && to.Checkout != "":
			return nil
		case isIgnored && manifest.IsToolPath(name[len(source):]):
			return nil
		case isIgnored:
			advice = "a large file or an env file is not stored for a directory, so mount it on its own"
		case absent == nil && isBinary(name): // a commit would take the place of a live database
			advice = "if the program writes it, run `git rm --cached` for it, and list it in .gitignore"
		case absent == nil:
			advice = "commit it"
		}
		p.differ("%s is not in the commit, or differs from it; %s", name, advice)
		return fs.SkipAll
	})
}

// checkDeletedFiles reports the first file that the stack would get back, such as an installer that removed itself.
func (p *plan) checkDeletedFiles(source, committed string) {
	_ = filepath.WalkDir(committed, func(name string, entry fs.DirEntry, err error) error {
		own := source + name[len(committed):]
		if _, absent := os.Lstat(own); err != nil || entry.IsDir() || !os.IsNotExist(absent) {
			return nil
		}
		p.differ("%s is in the commit, but not in the checkout; commit its removal, or update the checkout", own)
		return fs.SkipAll
	})
}

func (p *project) mounts(source string) bool {
	return slices.ContainsFunc(p.containers, func(c container) bool {
		return slices.ContainsFunc(c.Mounts, func(m mount) bool { return m.Source == source })
	})
}

func isBinary(name string) bool {
	f, err := os.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, 8000)) // as far as Git looks
	return slices.Contains(head, 0)
}

func hasSameContent(name, committed string) bool {
	want, err := os.ReadFile(committed) // limited like all repository files
	info, statErr := os.Stat(name)
	if err != nil || statErr != nil || info.Size() != int64(len(want)) {
		return false
	}
	have, err := os.ReadFile(name)
	return err == nil && bytes.Equal(have, want)
}

func isSameFile(a, b string) bool {
	first, _ := os.Stat(a)
	second, _ := os.Stat(b)
	return filepath.Clean(a) == filepath.Clean(b) || os.SameFile(first, second)
}

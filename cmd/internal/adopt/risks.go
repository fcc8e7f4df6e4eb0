package adopt

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file finds what a cutover would lose although the commit matches: the service of an unhealthy container,
// the files in a container's writable layer, and the effect of a firewall rule.

const (
	// startupTime is how long an entrypoint may take to generate its files. A new task generates them again.
	startupTime = time.Minute
	// maxGenerated is the size from which files count as data, whenever they were written.
	maxGenerated = 10 << 20
)

// scratchPath matches temporary files, caches and logs.
var scratchPath = regexp.MustCompile(`^(/var)?/(tmp|run|lock)/|^/var/(cache|log|lib/apt/lists)/|` +
	`/(\.cache|__pycache__|\.npm)/|\.(pid|log)$|/\.\w+_history$`)

// Leftover describes the files that a container wrote outside its mounts, apart from temporary files, caches and logs.
type Leftover struct {
	Container   string   `json:"container"`
	Bytes       int64    `json:"bytes"`
	Directories []string `json:"directories"` // the largest first

	lateFile string // one that was not written at a start
}

func (l Leftover) String() string {
	const maxShown = 5
	dirs := strings.Join(l.Directories[:min(len(l.Directories), maxShown)], ", ")
	if more := len(l.Directories) - maxShown; more > 0 {
		dirs += fmt.Sprintf(" and %d more", more)
	}
	size := plain.Size(l.Bytes)
	if !strings.HasSuffix(size, "B") {
		size += " bytes"
	}
	return size + " in " + dirs
}

// risk is empty if the files of Docker's container look generated.
func (l Leftover) risk() string { return l.describeRisk("docker cp") }

// layerRisks applies the same rule to the containers of a stack that leaves gitopsd.
func layerRisks(layout api.Layout) (risks []string) {
	for _, layer := range layout.Layers {
		var diff strings.Builder
		_ = fs.WalkDir(os.DirFS(layer.Dir), ".", func(name string, entry fs.DirEntry, err error) error { // it may be running
			if err == nil && entry.Type().IsRegular() {
				diff.WriteString("C /" + name + "\n")
			}
			return nil
		})
		c := container{Name: layer.Container, Created: layer.Created}
		c.State.StartedAt = layer.Started
		found := summarizeLayer(c, diff.String(), func(name string) (fs.FileInfo, error) { return os.Lstat(layer.Dir + name) })
		if risk := found.describeRisk("gitopsctl cp"); risk != "" {
			risks = append(risks, risk)
		}
	}
	return risks
}

func (l Leftover) describeRisk(copyCommand string) string {
	if l.lateFile == "" && l.Bytes < maxGenerated {
		return ""
	}
	example := ""
	if l.lateFile != "" {
		example = ", such as " + l.lateFile
	}
	return fmt.Sprintf("container %s has files outside its mounts, which would be left behind: %s%s; "+
		"save them with `%s`, and mount a volume there", l.Container, l, example, copyCommand)
}

// summarizeLayer reads the output of `docker diff`. It counts a file that stat cannot find without a size.
func summarizeLayer(c container, diff string, stat func(name string) (fs.FileInfo, error)) Leftover {
	kinds, isParent := map[string]string{}, map[string]bool{}
	for line := range strings.Lines(diff) {
		kind, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		kinds[name], isParent[path.Dir(name)] = kind, true
	}
	l, sizes := Leftover{Container: c.name()}, map[string]int64{}
	for _, name := range state.Keys(kinds) {
		isMounted := slices.ContainsFunc(c.Mounts, func(m mount) bool { return data.IsWithin(name, path.Clean(m.Destination)) })
		if kinds[name] == "D" || isParent[name] || isMounted || scratchPath.MatchString(name) ||
			scratchPath.MatchString(name+"/") || path.Base(name) == "docker-init" {
			continue
		}
		var size int64
		if info, err := stat(name); err == nil {
			isOnlyChowned := kinds[name] == "C" && info.ModTime().Before(c.Created)
			if !info.Mode().IsRegular() || isOnlyChowned {
				continue
			}
			if size = info.Size(); l.lateFile == "" && size > 0 && !c.wasStartingAt(info.ModTime()) {
				l.lateFile = name
			}
		}
		const depth = 3 // the root and two directories
		parts := strings.Split(path.Dir(name), "/")
		sizes[strings.Join(parts[:min(len(parts), depth)], "/")] += size
		l.Bytes += size
	}
	l.Directories = state.Keys(sizes)
	slices.SortStableFunc(l.Directories, func(a, b string) int { return cmp.Compare(sizes[b], sizes[a]) })
	return l
}

func (c container) wasStartingAt(t time.Time) bool {
	return slices.ContainsFunc([]time.Time{c.Created, c.State.StartedAt}, func(start time.Time) bool {
		return !t.Before(start.Truncate(time.Second)) && t.Sub(start) < startupTime
	})
}

func (d docker) inspectLayer(ctx context.Context, c container) (Leftover, error) {
	var diff, size bytes.Buffer
	if err := d.run(ctx, changeTimeout, &diff, "diff", c.ID); err != nil {
		return Leftover{}, err
	}
	isVisible := false
	l := summarizeLayer(c, diff.String(), func(name string) (fs.FileInfo, error) {
		info, err := os.Lstat(fmt.Sprintf("/proc/%d/root%s", c.State.Pid, name))
		isVisible = isVisible || err == nil
		return info, err
	})
	if isVisible || len(l.Directories) == 0 {
		return l, nil
	}
	// The container does not run, or its root is not visible here. Only the size of the whole layer is known.
	if err := d.run(ctx, changeTimeout, &size, "container", "inspect", "--size", "--format={{.SizeRw}}", c.ID); err != nil {
		return l, err
	}
	_, err := fmt.Sscan(size.String(), &l.Bytes)
	return l, err
}

func (c container) healthRisk() string {
	switch {
	case c.State.Restarting:
		return "container " + c.name() + " keeps restarting, so its stack would not be deployed; repair or remove it"
	case c.State.Running && c.State.Health.Status == "unhealthy":
		return "container " + c.name() + " is unhealthy, and its task would get no traffic; " +
			"repair or disable its healthcheck"
	}
	return ""
}

// describeRisks fills in the leftovers and risks of a preview.
func (a *Adoption) describeRisks(ctx context.Context, m *move) {
	p := &m.preview
	p.Leftovers, p.Risks = nil, nil
	for _, c := range m.project.containers {
		l, err := a.docker.inspectLayer(ctx, c)
		if err != nil {
			p.Risks = append(p.Risks, fmt.Sprintf("container %s may have files outside its mounts: %v", c.name(), err))
		} else if len(l.Directories) > 0 {
			p.Leftovers = append(p.Leftovers, l)
		}
		p.Risks = append(p.Risks, c.healthRisk(), l.risk())
	}
	for _, input := range m.local.Lacks {
		if input.Kind == manifest.InputBuildEnv {
			p.Risks = append(p.Risks, "a build would lack "+input.Name+", whose values are stored outside Git; "+
				"pass them under build.args or build.secrets, and list the file in .dockerignore")
		}
	}
	for _, rule := range m.voided {
		p.Risks = append(p.Risks, "a firewall rule names a Docker bridge or address, and would no longer protect "+m.name+
			"; match the outer interface and the published port instead: "+rule)
	}
	p.Risks = slices.DeleteFunc(p.Risks, func(risk string) bool { return risk == "" })
}

func (a *Adoption) checkRisks() error {
	var risks []string
	for _, m := range a.moves {
		risks = append(risks, m.preview.Risks...)
	}
	return a.accept("the cutover would lose data, service or protection", risks)
}

// recheckRisks covers the time that the confirmation and the builds took.
func (a *Adoption) recheckRisks(ctx context.Context) error {
	if a.Force {
		return nil
	}
	for _, m := range a.moves {
		a.describeRisks(ctx, m)
	}
	return a.checkRisks()
}

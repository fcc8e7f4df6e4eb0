package containerd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const cgroupRoot = "/sys/fs/cgroup"

// unified reports whether the machine has only cgroup v2. In hybrid mode, the controllers are on v1.
func unified() bool {
	var st unix.Statfs_t
	return unix.Statfs(cgroupRoot, &st) == nil && st.Type == unix.CGROUP2_SUPER_MAGIC
}

// hasMemoryController reports whether the kernel can account for the memory of containers.
func hasMemoryController() bool {
	if unified() {
		controllers, err := os.ReadFile(filepath.Join(cgroupRoot, "cgroup.controllers"))
		return err != nil || slices.Contains(strings.Fields(string(controllers)), "memory")
	}
	_, err := os.Stat(filepath.Join(cgroupRoot, "memory", "memory.limit_in_bytes"))
	return !errors.Is(err, fs.ErrNotExist)
}

// hasSwapLimits reports whether the kernel can limit swap. It may be built or booted without swap accounting.
func hasSwapLimits() bool {
	if unified() {
		// The root has no limits; any group below it that has the memory controller shows it.
		found, err := filepath.Glob(filepath.Join(cgroupRoot, "*", "memory.swap.max"))
		return err == nil && len(found) > 0
	}
	_, err := os.Stat(filepath.Join(cgroupRoot, "memory", "memory.memsw.limit_in_bytes"))
	return err == nil
}

// cgroup reads a container's cgroup files directly, which is a hundred times cheaper than querying containerd.
type cgroup struct {
	path    string // as in the container's spec: absolute below the root of each hierarchy
	unified bool
	// Set by cgroupOf:
	io      *processIO
	sampled *sync.Map // the open files of [cgroup.sample], by name
}

func openCgroup(p string, unified bool) cgroup { return cgroup{path: p, unified: unified} }

// read returns a file of the group; "" where it cannot be read.
func (g cgroup) read(controller, file string) string {
	if g.path == "" {
		return ""
	}
	b, err := readWhole(g.pathOf(controller, file))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

func (g cgroup) pathOf(controller, file string) string {
	if g.unified {
		controller = ""
	}
	return path.Join(cgroupRoot, controller, g.path, file)
}

type sampleBuffer [4 << 10]byte

var sampleBuffers = sync.Pool{New: func() any { return new(sampleBuffer) }}

// sample returns the number that follows a prefix in a file of the group, or 0. The file stays open for the next sample.
func (g cgroup) sample(controller, file, prefix string) int64 {
	text := sampleBuffers.Get().(*sampleBuffer)
	defer sampleBuffers.Put(text)
	if f, isOpen := g.sampled.Load(file); isOpen {
		if n, _ := f.(*os.File).ReadAt(text[:], 0); n > 0 { // otherwise the group was removed, and may be back
			return numberAfter(text[:n], prefix)
		}
	}
	f, err := os.Open(g.pathOf(controller, file))
	if err != nil {
		return 0
	}
	n, _ := f.ReadAt(text[:], 0) // the file is shorter than the buffer
	if stale, wasOpen := g.sampled.Swap(file, f); wasOpen {
		stale.(*os.File).Close()
	}
	return numberAfter(text[:n], prefix)
}

// readWhole reads a kernel file with half the system calls of [os.ReadFile], which also calls fstat and registers the
// file with the poller.
func readWhole(p string) ([]byte, error) {
	fd, err := unix.Open(p, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	out := make([]byte, 0, 1<<10)
	for {
		n, err := unix.Read(fd, out[len(out):cap(out)])
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return nil, err
		case n == 0:
			return out, nil
		}
		if out = out[:len(out)+n]; len(out) == cap(out) {
			out = slices.Grow(out, len(out))
		}
	}
}

// number reads a file that holds one number. It returns 0 for "max", -1 or a missing file.
func (g cgroup) number(controller, file string) int64 { return number(g.read(controller, file)) }

func number(s string) int64 {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 0 {
		return 0
	}
	return n
}

// field reads one line of a file of "name value" lines.
func (g cgroup) field(controller, file, name string) int64 {
	return numberAfter([]byte(g.read(controller, file)), name+" ")
}

// numberAfter returns the number in the first line that has a prefix.
func numberAfter(text []byte, prefix string) int64 {
	for line := range bytes.Lines(text) {
		if rest, ok := bytes.CutPrefix(line, []byte(prefix)); ok {
			return number(string(bytes.TrimSpace(rest)))
		}
	}
	return 0
}

// limits are what the kernel enforces now: 0 = unknown, -1 = unlimited.
func (g cgroup) limits() manifest.Resources {
	if g.unified {
		quota, period, _ := strings.Cut(g.read("", "cpu.max"), " ")
		return manifest.Resources{Memory: manifest.Bytes(parseLimit(g.read("", "memory.max"))), Pids: parseLimit(g.read("", "pids.max")), CPU: cpus(parseLimit(quota), number(period))}
	}
	return manifest.Resources{Memory: manifest.Bytes(parseLimit(g.read("memory", "memory.limit_in_bytes"))), Pids: parseLimit(g.read("pids", "pids.max")),
		CPU: cpus(parseLimit(g.read("cpu", "cpu.cfs_quota_us")), g.number("cpu", "cpu.cfs_period_us"))}
}

// parseLimit parses a limit. It returns 0 if the value is missing, and -1 for unlimited. The kernel writes that as
// "max", -1, or for memory the largest multiple of the page size.
func parseLimit(s string) int64 {
	n, err := strconv.ParseInt(s, 10, 64)
	switch {
	case s == "max", err == nil && (n < 0 || n >= 1<<62):
		return -1
	case err != nil:
		return 0
	}
	return n
}

func cpus(quota, period int64) manifest.CPU {
	if quota <= 0 || period <= 0 {
		return manifest.CPU(min(quota, 0))
	}
	return manifest.CPU(quota * 1e9 / period)
}

// oomKills counts the processes that the kernel killed because the group was over its memory limit. The group outlives its processes
// until the container is removed.
func (g cgroup) oomKills() int64 {
	if g.unified {
		return g.field("", "memory.events", "oom_kill")
	}
	return g.field("memory", "memory.oom_control", "oom_kill")
}

// processes returns the PIDs in the group and its descendants. A container engine or init system in the container moves
// processes to child groups, including PID 1.
func (g cgroup) processes() []int {
	var out []int
	for _, f := range strings.Fields(g.read("pids", "cgroup.procs")) {
		if pid, err := strconv.Atoi(f); err == nil {
			out = append(out, pid)
		}
	}
	dir := path.Join(cgroupRoot, g.path)
	if !g.unified {
		dir = path.Join(cgroupRoot, "pids", g.path)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || g.path == "" {
		return out
	}
	for _, e := range entries {
		if e.IsDir() {
			out = append(out, openCgroup(path.Join(g.path, e.Name()), g.unified).processes()...)
		}
	}
	return out
}

// first returns the lowest PID in the group, which is the process that runc started, or 0 if the group is empty.
func (g cgroup) first() int {
	if all := g.processes(); len(all) > 0 {
		return slices.Min(all)
	}
	return 0
}

// frozen reports whether the cgroup freezer has paused the group.
func (g cgroup) frozen() bool {
	if g.unified {
		return g.read("", "cgroup.freeze") == "1"
	}
	return g.read("freezer", "freezer.state") == "FROZEN"
}

// cgroupOf returns the control group of a container.
func (r *Runtime) cgroupOf(ctx context.Context, id string) (cgroup, error) {
	known, ok := r.groups.Load(id)
	if !ok {
		rec, err := r.client.ContainerService().Get(r.in(ctx), id)
		if err != nil {
			return cgroup{}, wrap(err, "read what container %s uses", id)
		}
		g := cgroup{path: rec.Labels[cgroupLabel], unified: r.host.unified, io: new(processIO), sampled: new(sync.Map)}
		known, _ = r.groups.LoadOrStore(id, g)
	}
	return known.(cgroup), nil
}

// forgetCgroup closes the files of a container's control group.
func (r *Runtime) forgetCgroup(id string) {
	if g, isKnown := r.groups.LoadAndDelete(id); isKnown {
		for _, f := range g.(cgroup).sampled.Range {
			f.(*os.File).Close()
		}
	}
}

// Stats implements [runtime.Inspector].
func (r *Runtime) Stats(ctx context.Context, id string) (runtime.Stats, error) {
	g, err := r.cgroupOf(ctx, id)
	if err != nil {
		return runtime.Stats{}, err
	}
	var s runtime.Stats
	var used, cache int64
	switch {
	case g.path == "":
	case g.unified:
		// Read the cache first. If it were read after the total, it could have grown larger than the total.
		cache, used = g.sample("", "memory.stat", "inactive_file "), g.sample("", "memory.current", "")
		s.CPUTotal = time.Duration(g.sample("", "cpu.stat", "usage_usec ")) * time.Microsecond
	default:
		cache = g.sample("memory", "memory.stat", "total_inactive_file ")
		used = g.sample("memory", "memory.usage_in_bytes", "")
		s.CPUTotal = time.Duration(g.sample("cpuacct", "cpuacct.usage", ""))
	}
	if used == 0 && s.CPUTotal == 0 {
		r.forgetCgroup(id)
		return s, withKind(runtime.ErrNotFound, "read what container %s uses: it does not run", id)
	}
	s.Memory = manifest.Bytes(max(used-cache, 0))
	return s, nil
}

// removeCgroups removes a group and its descendants in every hierarchy, and the empty ancestors that runc created. It
// returns an error for a group that still has processes after emptyTimeout.
func removeCgroups(ctx context.Context, parent string) error {
	if path.Clean(parent) == "/" {
		return nil
	}
	roots := []string{cgroupRoot}
	if !unified() {
		entries, err := os.ReadDir(cgroupRoot)
		if err != nil {
			return fmt.Errorf("list cgroup hierarchies: %w", err)
		}
		roots = roots[:0]
		for _, e := range entries {
			if e.IsDir() {
				roots = append(roots, filepath.Join(cgroupRoot, e.Name()))
			}
		}
	}
	for _, root := range roots {
		var dirs []string
		err := filepath.WalkDir(filepath.Join(root, parent), func(p string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, p)
			}
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("list cgroups below %s: %w", parent, err)
		}
		for i := len(dirs) - 1; i >= 0; i-- { // children come after their parents
			if err := removeGroup(ctx, dirs[i]); err != nil {
				return fmt.Errorf("remove cgroup %s: %w", dirs[i], err)
			}
		}
		for above := path.Dir(parent); above != "/"; above = path.Dir(above) {
			if err := unix.Rmdir(filepath.Join(root, above)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				break // others use it
			}
		}
	}
	return nil
}

// emptyTimeout is how long a group may take to become empty. The kernel removes processes from their cgroup some time
// after they are reaped.
const emptyTimeout = 10 * time.Second

// removeGroup removes one directory of a hierarchy, when it is empty.
func removeGroup(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, emptyTimeout)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		err := unix.Rmdir(dir)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if !errors.Is(err, unix.EBUSY) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-tick.C:
		}
	}
}

package containerd

import (
	"bufio"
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
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const cgroupRoot = "/sys/fs/cgroup"

// unified says whether the machine has only the second version of cgroups. With both, the controllers are on the first.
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

// swapLimits says whether the kernel can limit swap: it may be built or booted without.
func swapLimits() bool {
	if unified() {
		// The root has no limits; any group below it that has the memory controller shows it.
		found, err := filepath.Glob(filepath.Join(cgroupRoot, "*", "memory.swap.max"))
		return err == nil && len(found) > 0
	}
	_, err := os.Stat(filepath.Join(cgroupRoot, "memory", "memory.memsw.limit_in_bytes"))
	return err == nil
}

// cgroup is a container's control group, read directly: that is a hundred times cheaper than asking containerd.
type cgroup struct {
	path    string // as in the container's spec: absolute below the root of each hierarchy
	unified bool
	io      *processIO // set by cgroupOf
}

func openCgroup(p string, unified bool) cgroup { return cgroup{path: p, unified: unified} }

// read returns a file of the group; "" where it cannot be read.
func (g cgroup) read(controller, file string) string {
	if g.path == "" {
		return ""
	}
	p := path.Join(cgroupRoot, g.path, file)
	if !g.unified {
		p = path.Join(cgroupRoot, controller, g.path, file)
	}
	b, err := readWhole(p)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// readWhole reads a file of the kernel with half of the system calls of [os.ReadFile], which asks for its size and has the poller watch it: reading what
// containers use is most of what a node at rest does.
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

// number reads a file of one number; 0 for "max", -1 and what is not there.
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
	lines := bufio.NewScanner(bytes.NewBufferString(g.read(controller, file)))
	for lines.Scan() {
		if k, v, ok := strings.Cut(lines.Text(), " "); ok && k == name {
			return number(v)
		}
	}
	return 0
}

// limits are what the kernel enforces now: 0 = unknown, -1 = unlimited.
func (g cgroup) limits() manifest.Resources {
	if g.unified {
		quota, period, _ := strings.Cut(g.read("", "cpu.max"), " ")
		return manifest.Resources{Memory: manifest.Bytes(bound(g.read("", "memory.max"))), Pids: bound(g.read("", "pids.max")), CPU: cpus(bound(quota), number(period))}
	}
	return manifest.Resources{Memory: manifest.Bytes(bound(g.read("memory", "memory.limit_in_bytes"))), Pids: bound(g.read("pids", "pids.max")),
		CPU: cpus(bound(g.read("cpu", "cpu.cfs_quota_us")), g.number("cpu", "cpu.cfs_period_us"))}
}

// bound reads a limit: 0 for what is not there, -1 for none, which is "max", -1, or for memory the largest number of whole pages.
func bound(s string) int64 {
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

// processes are those of the group and of all below it: there an engine or an init system in the container puts them, its first one too.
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

// first is the process of the group with the lowest number, which is the one that runc began with; 0 = there is none.
func (g cgroup) first() int {
	if all := g.processes(); len(all) > 0 {
		return slices.Min(all)
	}
	return 0
}

// frozen says whether the processes of the group are stopped as a whole.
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
		known = cgroup{path: rec.Labels[cgroupLabel], unified: r.host.unified, io: new(processIO)}
		r.groups.Store(id, known)
	}
	return known.(cgroup), nil
}

// Stats implements [worker.Inspector].
func (r *Runtime) Stats(ctx context.Context, id string) (worker.Stats, error) {
	g, err := r.cgroupOf(ctx, id)
	if err != nil {
		return worker.Stats{}, err
	}
	var s worker.Stats
	var used, cache int64
	if g.unified {
		// The cache first: read after the whole, it could have grown beyond it.
		cache, used = g.field("", "memory.stat", "inactive_file"), g.number("", "memory.current")
		s.CPUTotal = time.Duration(g.field("", "cpu.stat", "usage_usec")) * time.Microsecond
	} else {
		cache, used = g.field("memory", "memory.stat", "total_inactive_file"), g.number("memory", "memory.usage_in_bytes")
		s.CPUTotal = time.Duration(g.number("cpuacct", "cpuacct.usage"))
	}
	if used == 0 && s.CPUTotal == 0 {
		r.groups.Delete(id)
		return s, withKind(worker.ErrNotFound, "read what container %s uses: it does not run", id)
	}
	s.Memory = manifest.Bytes(max(used-cache, 0))
	return s, nil
}

// removeCgroups removes a group and all below it, in each hierarchy, and those above it that runc made on the way and that are empty now.
// A group that still has processes after a while is left, with an error.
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

// emptyTime is how long a group may take to become empty: the kernel takes processes out of theirs some time after they were waited for.
const emptyTime = 10 * time.Second

// removeGroup removes one directory of a hierarchy, when it is empty.
func removeGroup(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, emptyTime)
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

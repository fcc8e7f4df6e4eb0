package lease

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"
)

// look is how often the keeper reads the table and looks at what should be dead. It bounds how late a lease that ends is seen after the machine slept.
const look = 250 * time.Millisecond

// idleLook replaces look while there is nothing to kill or resume. A new table ends the wait at once.
const idleLook = time.Minute

// cgroups is where the kernel shows its control groups.
const cgroups = "/sys/fs/cgroup"

// Serve kills what runs without a lease, as the table in a file says, until ctx ends, or the file is gone and nothing runs any more that was in it. A file that can't be
// read leaves all leases as they were. It fails where another keeper serves the file.
func Serve(ctx context.Context, path string, log *slog.Logger) error {
	k := &keeper{path: path, root: cgroups, log: log}
	return k.run(ctx)
}

type keeper struct {
	path  string
	root  string // of the control groups
	log   *slog.Logger
	table table
	said  string            // the last error of the table, so that it is logged once
	watch *fsnotify.Watcher // of the table's directory; nil if that failed
}

func (k *keeper) run(ctx context.Context) error {
	lock, err := os.OpenFile(lockOf(k.path), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("open the lease lock: %w", err)
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("lock the leases in %s: another keeper is running: %w", k.path, err)
	}
	defer k.watchTable()() // before the first read, so that no later table is missed
	for ctx.Err() == nil {
		gone := k.learn()
		next := k.enforce(Now())
		if gone && !k.alive() {
			return nil
		}
		k.await(ctx, next)
	}
	return nil
}

// watchTable lets a new table wake the keeper. The kernel queues that event while the table is renamed into place, so
// before the agent starts or pauses a container. An agent of any release therefore needs to send nothing else.
func (k *keeper) watchTable() (stop func()) {
	watch, err := fsnotify.NewWatcher()
	if err == nil {
		if err = watch.Add(filepath.Dir(k.path)); err == nil {
			k.watch = watch
			return func() { _ = watch.Close() } // nothing was written
		}
		err = errors.Join(err, watch.Close())
	}
	k.log.Warn("failed to watch the lease table; polling it", "error", err)
	return func() {}
}

// await returns after a delay, or when the table may have changed.
func (k *keeper) await(ctx context.Context, delay time.Duration) {
	var events <-chan fsnotify.Event
	var lost <-chan error
	if k.watch != nil {
		events, lost = k.watch.Events, k.watch.Errors
	}
	for due := time.After(delay); ; {
		select {
		case event := <-events:
			if name := filepath.Clean(event.Name); name != filepath.Clean(k.path) && name != filepath.Dir(k.path) {
				continue // such as the keeper's own marks
			}
		case <-lost: //nolint:errcheck // whatever was lost, the caller reads the table again
		case <-due:
		case <-ctx.Done():
		}
		return
	}
}

// isIdle reports whether only a new table can give the keeper work, and would wake it.
func (k *keeper) isIdle() bool {
	for _, t := range k.table.Tasks {
		if len(t.Containers) > 0 {
			return false
		}
	}
	isCurrent := k.watch != nil && k.said == ""
	return isCurrent && len(k.table.Paused) == 0
}

// learn reads the table. gone says that there is none.
func (k *keeper) learn() (gone bool) {
	t, err := read(k.path)
	switch {
	case err == nil:
		k.table, k.said = t, ""
	case errors.Is(err, fs.ErrNotExist):
		return true
	case err.Error() != k.said:
		k.said = err.Error()
		k.log.Error("failed to read the lease table; leases are not renewed", "error", err)
	}
	return false
}

// enforce kills what has no lease now, and says when to come again.
func (k *keeper) enforce(now time.Duration) (next time.Duration) {
	if k.isIdle() {
		return idleLook
	}
	next = look
	if _, err := k.table.endPauses(k.root, now); err != nil {
		k.log.Warn("failed to resume a paused container", "error", err)
	}
	for id, t := range k.table.Tasks {
		if left := t.Until - now; left > 0 {
			next = min(next, left)
			continue
		}
		for container, group := range t.Containers {
			groups := k.groups(group)
			if len(members(groups)) == 0 {
				continue
			}
			if err := os.WriteFile(markOf(k.path, container), nil, 0o600); err != nil {
				k.log.Warn("failed to record that a container was killed", "container", container, "error", err)
			}
			n := kill(groups)
			k.log.Warn("killed a container whose lease expired", "task", id, "container", container, "processes", n, "boot_time", Now().String(), "lease_ended", t.Until.String())
		}
	}
	return next
}

// alive says whether anything runs of what is in the table.
func (k *keeper) alive() bool {
	for _, t := range k.table.Tasks {
		for _, group := range t.Containers {
			if len(members(k.groups(group))) > 0 {
				return true
			}
		}
	}
	return false
}

// groups are the directories of a control group and of all below it, in each hierarchy that there is: one, or, with the first version, one for each controller.
func (k *keeper) groups(group string) []string {
	roots, _ := filepath.Glob(filepath.Join(k.root, "*")) // the pattern is well-formed
	var out []string
	for _, root := range append(roots, k.root) {
		_ = filepath.WalkDir(filepath.Join(root, group), func(p string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				out = append(out, p)
			}
			return nil // what went meanwhile needs no killing
		})
	}
	return out
}

// members are the processes of groups.
func members(groups []string) []int {
	var out []int
	for _, dir := range groups {
		raw, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
		if err != nil {
			continue
		}
		for _, word := range strings.Fields(string(raw)) {
			if pid, err := strconv.Atoi(word); err == nil && pid > 1 && !slices.Contains(out, pid) {
				out = append(out, pid)
			}
		}
	}
	return out
}

// rounds is how often the members of a group are killed in one go: what is born meanwhile is killed in the next one.
const rounds = 20

// kill kills all processes of groups and says how many it found. What is frozen is thawed: in the first version of control groups a frozen process does not die.
func kill(groups []string) (found int) {
	for range rounds {
		pids := members(groups)
		if len(pids) == 0 {
			return found
		}
		found = max(found, len(pids))
		for _, dir := range groups {
			_ = os.WriteFile(filepath.Join(dir, "cgroup.kill"), []byte("1"), 0) // only the second version has it
		}
		for _, pid := range pids {
			_ = unix.Kill(pid, unix.SIGKILL) // it may be gone
		}
		for _, dir := range groups {
			_ = os.WriteFile(filepath.Join(dir, "freezer.state"), []byte("THAWED"), 0)
		}
	}
	return found
}

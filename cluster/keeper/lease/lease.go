// Package lease has exclusive tasks of this node killed when their leases are over, whatever became of the agent.
//
// The flow: the agent asks the leader which of its exclusive tasks may run on, and notes the answer in its [Book]: a table of tasks, each with the time at which its lease
// is over and with the cgroups of its containers. A container is guarded, which means that it is in the table, before it is started. The keeper runs [Serve] in a process
// of its own: it reads the table again and again, and kills with SIGKILL, without the agent and without the container runtime, all that is found in the cgroups of a task
// whose lease is over. It goes on with that for as long as the task is in the table, so what an agent starts late does not live long.
// While the table has no container and no pause, the keeper sleeps until the table is replaced.
//
// All times are of the boot time clock (CLOCK_BOOTTIME), which nobody can set and which goes on while the machine sleeps. The one exception to the promise is a machine
// that is paused as a whole, as a virtual machine may be: nothing on it can act before it goes on.
package lease

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/google/renameio/v2"
	"golang.org/x/sys/unix"
)

// format of the table. A keeper of another format takes nothing from it.
const format = 1

// table is what the agent tells the keeper.
type table struct {
	Format int             `json:"format"`
	Boot   string          `json:"boot"` // the kernel's id of the boot that the times are of: in another one, all leases are over
	Tasks  map[string]task `json:"tasks"`
	// Paused holds the time at which the keeper resumes each paused cgroup.
	Paused map[string]time.Duration `json:"paused,omitempty"`
}

// task is an exclusive task by its id.
type task struct {
	Until      time.Duration     `json:"until"`                // when its lease is over; zero = it never had one
	Containers map[string]string `json:"containers,omitempty"` // that may run, by id: the absolute path of the cgroup
}

// Now is the boot time clock.
func Now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic(fmt.Sprintf("lease: this kernel has no boot time clock: %v", err)) // Linux has it since 2.6.39
	}
	return time.Duration(ts.Nano())
}

// File is the table of an agent whose run directory this is.
func File(runDir string) string { return filepath.Join(runDir, "leases", "leases.json") }

func bootID() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(b)), err
}

// read reads a table. That of another boot has no lease that is not over.
func read(path string) (table, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return table{}, err
	}
	var t table
	if err := json.Unmarshal(raw, &t); err != nil {
		return t, fmt.Errorf("read the leases in %s: %w", path, err)
	}
	if t.Format != format {
		return t, fmt.Errorf("read the leases in %s: format is %d instead of %d; install matching gitopsd and gitops-keeper",
			path, t.Format, format)
	}
	boot, err := bootID()
	if err != nil {
		return t, fmt.Errorf("read the leases in %s: %w", path, err)
	}
	if t.Boot != boot {
		for id, e := range t.Tasks {
			e.Until = 0
			t.Tasks[id] = e
		}
	}
	return t, nil
}

// lockOf is the file that a keeper holds while it runs.
func lockOf(path string) string { return path + ".lock" }

// markOf is the file that says that the keeper killed a container.
func markOf(path, container string) string {
	return filepath.Join(filepath.Dir(path), killedPrefix+container)
}

const killedPrefix = "killed-"

// Why an exclusive task may not be started.
var (
	ErrNoLease  = errors.New("the task has no lease")
	ErrNoKeeper = errors.New("the gitops-keeper that enforces leases is not running; see lease.log")
)

// Book is the agent's side: the leases that this node has. Its methods are safe for concurrent use.
type Book struct {
	path string

	mu      sync.Mutex
	table   table
	changed chan struct{} // closed when a task may start that could not before
}

// Open reads what an earlier agent with the same run directory left. A table that can't be read counts as none.
func Open(runDir string) (*Book, error) {
	b := &Book{path: File(runDir), changed: make(chan struct{})}
	if err := os.MkdirAll(filepath.Dir(b.path), 0o700); err != nil {
		return nil, fmt.Errorf("create the lease directory: %w", err)
	}
	boot, err := bootID()
	if err != nil {
		return nil, fmt.Errorf("open the leases: %w", err)
	}
	if b.table, err = read(b.path); err != nil {
		b.table = table{}
	}
	b.table.Format, b.table.Boot = format, boot
	if b.table.Tasks == nil {
		b.table.Tasks = map[string]task{}
	}
	if ended, err := b.table.endPauses(cgroups, math.MaxInt64); err == nil { // otherwise the keeper keeps trying
		err = b.forgetPause(ended)
		return b, err
	}
	return b, nil
}

// Renew notes that tasks may run until a time. A later one that was noted before stays.
func (b *Book) Renew(tasks []string, until time.Duration) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := Now()
	more, begins := false, false
	for _, id := range tasks {
		e := b.table.Tasks[id]
		if until <= e.Until {
			continue
		}
		more, begins = true, begins || e.Until <= now && until > now
		e.Until = until
		b.table.Tasks[id] = e
	}
	if !more {
		return nil
	}
	if err := b.write(); err != nil {
		return err
	}
	if begins {
		close(b.changed)
		b.changed = make(chan struct{})
	}
	return nil
}

// Left is for how long a task may run from now on; zero or less = it may not.
func (b *Book) Left(id string) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.table.Tasks[id].Until - Now()
}

// Changed gives a channel that is closed when a task may start that could not before.
func (b *Book) Changed() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.changed
}

// Guard has the keeper kill the containers of a task when its lease is over: id to absolute cgroup path. Only after it may they be started. Where that may not be, it fails
// with [ErrNoLease] or [ErrNoKeeper]; they are guarded all the same.
func (b *Book) Guard(id string, containers map[string]string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.table.Tasks[id]
	guarded := maps.Clone(e.Containers)
	if guarded == nil {
		guarded = map[string]string{}
	}
	maps.Copy(guarded, containers)
	if !maps.Equal(guarded, e.Containers) {
		e.Containers = guarded
		b.table.Tasks[id] = e
		if err := b.write(); err != nil {
			return err
		}
	}
	switch {
	case e.Until <= Now():
		return ErrNoLease
	case !b.kept():
		return ErrNoKeeper
	}
	return nil
}

// kept says whether a keeper runs.
func (b *Book) kept() bool {
	f, err := os.OpenFile(lockOf(b.path), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// Killed says whether the keeper killed a container.
func (b *Book) Killed(container string) bool {
	_, err := os.Stat(markOf(b.path, container))
	return err == nil
}

// Keep forgets all containers but those that there are, by id, and the tasks that have none and no lease. Where nothing is left, the table goes, and with it the keeper.
func (b *Book) Keep(there func(container string) bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.table.Tasks) == 0 {
		return nil
	}
	now := Now()
	var gone []string
	less := false
	for id, e := range b.table.Tasks {
		kept := maps.Clone(e.Containers)
		maps.DeleteFunc(kept, func(c, _ string) bool {
			if !there(c) {
				gone = append(gone, c)
			}
			return !there(c)
		})
		switch {
		case len(kept) == 0 && e.Until <= now:
			delete(b.table.Tasks, id)
			less = true
		case len(kept) < len(e.Containers):
			e.Containers = kept
			b.table.Tasks[id] = e
			less = true
		}
	}
	if !less {
		return nil
	}
	for _, c := range gone {
		if err := os.Remove(markOf(b.path, c)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the record of a killed container: %w", err)
		}
	}
	if len(b.table.Tasks)+len(b.table.Paused) > 0 {
		return b.write()
	}
	if err := os.Remove(b.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the lease table: %w", err)
	}
	return nil
}

// write replaces the table: who reads it sees the old one or the new one. It need not survive a crash of the machine, since no task does.
func (b *Book) write() error {
	raw, err := json.Marshal(b.table)
	if err != nil {
		return fmt.Errorf("write the leases: %w", err)
	}
	if err := renameio.WriteFile(b.path, raw, 0o600, renameio.WithTempDir(filepath.Dir(b.path))); err != nil {
		return fmt.Errorf("write the leases: %w", err)
	}
	return nil
}

// Package execs reports the programs that are started below a cgroup, using an eBPF tracepoint.
//
// The kernel selects the events by cgroup, so several agents can share a kernel, and reads all that is reported, so a
// process that has already exited is still described.
package execs

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/ringbuf"
	"golang.org/x/sys/unix"
)

const (
	// hostPIDNamespace is the fixed inode number of the kernel's first PID namespace.
	hostPIDNamespace = 0xEFFFFFFC
)

// ringSize is the size of the buffer in bytes. Tests shrink it.
var ringSize = 4 << 20

// Event is one successful exec.
type Event struct {
	Cgroup       string // the name of the direct child of the watched cgroup
	Program      string // as passed to the kernel; it ends in "…" if it was too long
	UID          int
	IsHostPID    bool  // the process is in the host's PID namespace
	IsHostMounts bool  // the process is in the mount namespace of the agent or of PID 1
	Ancestors    []int // host PIDs, starting with its own
	IsDeep       bool  // Ancestors is incomplete

	arguments   string
	isTruncated bool
}

// Arguments returns the command line. An argument that was cut is replaced, because half a secret cannot be masked.
func (e Event) Arguments() []string {
	args := strings.Split(e.arguments, "\x00")
	args = args[:len(args)-1]
	if e.isTruncated {
		args = append(args, "…")
	}
	return args
}

// Watcher receives events. It is not safe for concurrent use.
type Watcher struct {
	dir        string
	id         uint64
	hostMounts []uint64
	reader     *ringbuf.Reader
	lost       *ebpf.Map
	record     ringbuf.Record
	closers    []io.Closer
}

// Dir returns the directory of a cgroup in the hierarchy that identifies containers on this machine.
func Dir(cgroup string) string {
	if isUnified("/sys/fs/cgroup") {
		return filepath.Join("/sys/fs/cgroup", cgroup)
	}
	return filepath.Join("/sys/fs/cgroup/pids", cgroup)
}

func isUnified(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && fs.Type == unix.CGROUP2_SUPER_MAGIC
}

func inode(path string) uint64 {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return 0
	}
	return st.Ino
}

// Open watches the cgroups below dir, which it creates if necessary. dir is in cgroup v2 or in v1's pids hierarchy.
func Open(dir string) (_ *Watcher, err error) {
	if inode("/proc/self/ns/pid") != hostPIDNamespace {
		return nil, errors.New("gitopsd does not run in the host's PID namespace")
	}
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	types, err := btf.LoadKernelSpec()
	if err != nil {
		return nil, fmt.Errorf("read the kernel's BTF: %w", err)
	}
	w := &Watcher{dir: dir, id: inode(dir), hostMounts: []uint64{inode("/proc/self/ns/mnt"), inode("/proc/1/ns/mnt")}}
	defer func() {
		if err != nil {
			w.Close()
		}
	}()
	ring, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.RingBuf, MaxEntries: uint32(ringSize)})
	if err != nil {
		return nil, fmt.Errorf("create an eBPF ring buffer: %w", err)
	}
	w.closers = append(w.closers, ring)
	if w.lost, err = ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 1}); err != nil {
		return nil, fmt.Errorf("create an eBPF map: %w", err)
	}
	w.closers = append(w.closers, w.lost)
	code, err := assemble(types, w.id, isUnified(dir), ring.FD(), w.lost.FD())
	if err != nil {
		return nil, err
	}
	// The kernel lets only programs with a GPL-compatible license read its memory.
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "gitopsd_exec", Type: ebpf.RawTracepoint, Instructions: code, License: "Dual MIT/GPL",
	})
	if err != nil {
		return nil, fmt.Errorf("load the eBPF program: %w", err)
	}
	w.closers = append(w.closers, program)
	if w.reader, err = ringbuf.NewReader(ring); err != nil {
		return nil, err
	}
	w.closers = append(w.closers, w.reader)
	attached, err := link.AttachRawTracepoint(link.RawTracepointOptions{Name: "sched_process_exec", Program: program})
	if err != nil {
		return nil, fmt.Errorf("attach the eBPF program: %w", err)
	}
	w.closers = append(w.closers, attached)
	return w, nil
}

// Close detaches the program.
func (w *Watcher) Close() {
	for _, c := range slices.Backward(w.closers) {
		_ = c.Close() // nothing is written
	}
}

// Read waits for an event for at most the timeout, and returns all that have arrived.
func (w *Watcher) Read(timeout time.Duration) (events []Event, err error) {
	if inode(w.dir) != w.id {
		return nil, fmt.Errorf("cgroup %s was removed", w.dir)
	}
	w.reader.SetDeadline(time.Now().Add(timeout))
	for len(events) < ringSize/recordSize {
		if err := w.reader.ReadInto(&w.record); errors.Is(err, os.ErrDeadlineExceeded) {
			break
		} else if err != nil {
			return events, err
		}
		events = append(events, w.decode(w.record.RawSample))
		if w.reader.AvailableBytes() == 0 {
			break
		}
	}
	return events, nil
}

// Lost returns how many events have found the buffer full since Open.
func (w *Watcher) Lost() (count uint64, err error) {
	err = w.lost.Lookup(uint32(0), &count)
	return count, err
}

func (w *Watcher) decode(record []byte) Event {
	word := func(at int) int { return int(binary.NativeEndian.Uint32(record[at:])) }
	text := func(at, size int) string {
		value, _, _ := bytes.Cut(record[at:at+size], []byte{0})
		return string(value)
	}
	length := binary.NativeEndian.Uint64(record[atArgsLength:])
	e := Event{
		Cgroup: text(atName, maxName), Program: text(atPath, maxPath), UID: word(atUID), IsHostPID: word(atLevel) == 0,
		arguments: string(record[atArguments:][:min(length, maxArguments)]), isTruncated: length > maxArguments,
	}
	e.IsHostMounts = word(atMounts) != 0 && slices.Contains(w.hostMounts, uint64(word(atMounts)))
	if len(e.Program) == maxPath-1 {
		e.Program += "/…" // so that no wildcard for the cut name matches
	}
	for i := 0; i < maxAncestors && word(atAncestors+4*i) != 0; i++ {
		e.Ancestors = append(e.Ancestors, word(atAncestors+4*i))
	}
	e.IsDeep = len(e.Ancestors) == maxAncestors
	return e
}

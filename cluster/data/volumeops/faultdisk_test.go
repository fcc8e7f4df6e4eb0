package volumeops

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file lets a test decide the result of each system call on a file, so that the product needs no hooks and no
// step can be forgotten. The test runs in a process of its own, whose seccomp filter holds those calls for a verdict.

const (
	// diskRoot is a tmpfs that only that process sees. Host paths below /tmp would get no checkpoint.
	diskRoot    = "/srv"
	isolatedEnv = "VOLUMEOPS_ISOLATED_TEST"
)

// effect is what a call does to a disk.
type effect int

const (
	reads effect = iota
	changes
	allocates // it fails on a full disk
)

// fileCall describes a system call. Its first argument is a descriptor.
type fileCall struct {
	name    string
	effect  effect
	hasPath bool // the second argument is a path, relative to the first
}

var fileCalls = map[int32]fileCall{
	unix.SYS_OPENAT:     {"open", reads, true},
	unix.SYS_OPENAT2:    {"open", reads, true},
	unix.SYS_NEWFSTATAT: {"stat", reads, true},
	unix.SYS_GETDENTS64: {"list", reads, false},
	unix.SYS_READ:       {"read", reads, false},
	unix.SYS_PREAD64:    {"read", reads, false},
	unix.SYS_UNLINKAT:   {"remove", changes, true},
	unix.SYS_FCHMODAT:   {"chmod", changes, true},
	unix.SYS_FCHOWNAT:   {"chown", changes, true},
	unix.SYS_UTIMENSAT:  {"touch", changes, true},
	unix.SYS_FSYNC:      {"fsync", changes, false},
	unix.SYS_SYNCFS:     {"syncfs", changes, false},
	unix.SYS_FTRUNCATE:  {"truncate", changes, false},
	unix.SYS_MKDIRAT:    {"mkdir", allocates, true},
	unix.SYS_LINKAT:     {"link", allocates, true},
	unix.SYS_RENAMEAT:   {"rename", allocates, true},
	unix.SYS_RENAMEAT2:  {"rename", allocates, true},
	unix.SYS_WRITE:      {"write", allocates, false},
	unix.SYS_PWRITE64:   {"write", allocates, false},
}

// notification and response are seccomp_notif and seccomp_notif_resp of seccomp_unotify(2).
type (
	notification struct {
		id     uint64
		thread uint32
		_      uint32
		number int32
		_      uint32
		_      uint64
		args   [6]uint64
	}
	response struct {
		id    uint64
		_     int64
		errno int32
		flags uint32
	}
)

// disk holds the calls of the process and of its children.
type disk struct {
	listener uintptr
	// decide, if set, returns the error of a call below diskRoot, or 0. The call then waits for delay, if set.
	decide atomic.Pointer[func(call fileCall, path string) (errno syscall.Errno, delay func())]
	exempt atomic.Int64 // the ID of a thread whose calls all succeed
}

// isolate runs a test again in new user and mount namespaces, and calls f there. A panic fails only that test.
func isolate(t *testing.T, f func(*disk)) {
	t.Helper()
	if os.Getenv(isolatedEnv) != "" {
		f(newDisk(t))
		return
	}
	t.Parallel()
	args := []string{"-test.v", "-test.run=^" + strings.ReplaceAll(t.Name(), "/", "$/^") + "$"}
	for _, name := range []string{"test.short", "test.timeout", "test.gocoverdir"} {
		args = append(args, "-"+name+"="+flag.Lookup(name).Value.String())
	}
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", args...)
	cmd.Env = append(os.Environ(), isolatedEnv+"=1", "GOMAXPROCS=2")
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	if err := cmd.Start(); err != nil {
		t.Skipf("needs user namespaces: %v", err)
	}
	err := cmd.Wait()
	switch t.Log(out.String()); {
	case err != nil:
		t.Fatal(err)
	case !strings.Contains(out.String(), "--- PASS: "+t.Name()+" "):
		t.Skip("needs user namespaces that can mount, and Linux 5.19")
	}
}

func newDisk(t *testing.T) *disk {
	t.Helper()
	// The program may be below diskRoot, so it gets a place inside.
	restic, err := os.ReadFile("testdata/restic")
	must(t, err)
	if err := unix.Mount("tmpfs", diskRoot, "tmpfs", 0, ""); err != nil {
		t.Skip(err)
	}
	must(t, os.Mkdir(diskRoot+"/bin", 0o700), os.WriteFile(diskRoot+"/bin/restic", restic, 0o700))
	t.Setenv("PATH", diskRoot+"/bin:/usr/bin:/bin")

	// A collection would wait for a held call of the runtime, and keep its verdict from being given.
	debug.SetGCPercent(-1)
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV |
		unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	filter := newFilter(t)
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		t.Skip(errno)
	}
	d := &disk{listener: listener}
	go d.serve()
	return d
}

// newFilter selects the file calls of this program, except those on descriptors that are open already, such as the
// runtime's own. Of other programs, it selects the opening of a file for appending, with which restic marks its steps.
func newFilter(t *testing.T) []unix.SockFilter {
	t.Helper()
	open, err := os.ReadDir("/proc/self/fd") // reading a file has started the runtime's poller
	must(t, err)
	var firstFree uint32
	for _, entry := range open {
		highest, err := strconv.Atoi(entry.Name())
		must(t, err)
		for int(firstFree) <= highest { // no later file may get a lower number
			fd, err := unix.Open(diskRoot, unix.O_PATH|unix.O_CLOEXEC, 0)
			must(t, err)
			firstFree = uint32(fd) + 1
		}
	}
	const (
		load, jump, result = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_K, unix.BPF_RET | unix.BPF_K
		// These are offsets in seccomp_data: of the upper half of the caller's address, and the lower ones of arguments.
		numberOffset, callerOffset, argOffset, flagsOffset = 0, 12, 16, 32
	)
	allow := unix.SockFilter{Code: result, K: unix.SECCOMP_RET_ALLOW}
	hold := unix.SockFilter{Code: result, K: unix.SECCOMP_RET_USER_NOTIF}
	ownCode, _, _, _ := runtime.Caller(0)
	filter := []unix.SockFilter{
		{Code: load, K: callerOffset},
		{Code: jump | unix.BPF_JEQ, K: uint32(ownCode >> 32), Jt: 6},
		{Code: load, K: numberOffset},
		{Code: jump | unix.BPF_JEQ, K: unix.SYS_OPENAT, Jf: 3},
		{Code: load, K: flagsOffset},
		{Code: jump | unix.BPF_JSET, K: unix.O_APPEND, Jf: 1},
		hold,
		allow,
		{Code: load, K: numberOffset},
	}
	for number := range fileCalls { // AT_FDCWD is negative, and so compares as large
		filter = append(filter,
			unix.SockFilter{Code: jump | unix.BPF_JEQ, K: uint32(number), Jf: 4},
			unix.SockFilter{Code: load, K: argOffset},
			unix.SockFilter{Code: jump | unix.BPF_JGE, K: firstFree, Jf: 1},
			hold, allow)
	}
	return append(filter, allow)
}

func (d *disk) serve() {
	// This only saves time, and needs Linux 6.6.
	_ = unix.IoctlSetInt(int(d.listener), unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	for {
		var n notification
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, d.listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&n))); errno != 0 {
			continue // a signal has interrupted one side
		}
		decide := d.decide.Load()
		if decide == nil || d.exempt.Load() == int64(n.thread) {
			d.respond(n.id, 0)
			continue
		}
		call, path := n.describe()
		if !strings.HasPrefix(path, diskRoot+"/") {
			d.respond(n.id, 0)
			continue
		}
		errno, delay := (*decide)(call, path)
		if delay == nil {
			d.respond(n.id, errno)
			continue
		}
		go func() { // it may make calls itself
			delay()
			d.respond(n.id, errno)
		}()
	}
}

func (d *disk) respond(id uint64, errno syscall.Errno) {
	r := response{id: id, errno: -int32(errno)}
	if errno == 0 {
		r.flags = unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
	}
	// The caller may have been killed.
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, d.listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&r)))
}

var throughDescriptor = regexp.MustCompile(`^/proc/self/fd/(\d+)(.*)`)

// describe returns a call with its absolute path.
func (n *notification) describe() (fileCall, string) {
	call := fileCalls[n.number]
	if n.number == unix.SYS_OPENAT && n.args[2]&unix.O_CREAT != 0 {
		call = fileCall{"create", allocates, true}
	}
	fd, path := strconv.Itoa(int(int32(n.args[0]))), ""
	if call.hasPath {
		path = n.readString(n.args[1])
	}
	if name, isMarked := strings.CutPrefix(filepath.Base(path), "step-"); isMarked && n.args[2]&unix.O_APPEND != 0 {
		if call.name = "restic"; name == "read" {
			call.effect = reads
		}
	}
	if match := throughDescriptor.FindStringSubmatch(path); match != nil {
		fd, path = match[1], match[2]
	} else if filepath.IsAbs(path) {
		return call, filepath.Clean(path)
	}
	dir, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", n.thread, fd)) // the call itself reports a bad descriptor
	return call, filepath.Join(dir, path)
}

// readString returns a string of the caller, or "" if its address is invalid.
func (n *notification) readString(address uint64) string {
	buffer := make([]byte, 512)
	local := []unix.Iovec{{Base: &buffer[0]}}
	local[0].SetLen(len(buffer))
	_, _ = unix.ProcessVMReadv(int(n.thread), local, []unix.RemoteIovec{{Base: uintptr(address), Len: len(buffer)}}, 0)
	return unix.ByteSliceToString(buffer)
}

// bypass calls f, whose own calls are no steps and never fail.
func (d *disk) bypass(f func()) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer d.exempt.Store(d.exempt.Swap(int64(unix.Gettid())))
	f()
}

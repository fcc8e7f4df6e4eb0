package containerd

import (
	"fmt"
	"io"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// crlfInterpreter matches a #! line in which a carriage return has become part of the interpreter's name.
var crlfInterpreter = regexp.MustCompile(`^#! *(\S*/env +)?\S+\r\n`)

// checkScript refuses the program of a created container if it is a script with such a line. The kernel would only say
// that there is no such file.
func checkScript(pid int, p *specs.Process) error {
	program := p.Args[0]
	if program == keeperPath {
		program = p.Args[min(slices.Index(p.Args, "--")+1, len(p.Args)-1)]
	}
	dirs := []string{p.Cwd}
	for _, variable := range p.Env {
		if list, isPath := strings.CutPrefix(variable, "PATH="); isPath && !strings.Contains(program, "/") {
			dirs = strings.Split(list, ":")
		}
	}
	if path.IsAbs(program) {
		dirs = []string{"/"}
	}
	for _, dir := range dirs {
		if head, exists := readHead(pid, path.Join(dir, program)); crlfInterpreter.Match(head) {
			return permanent("the script %q has CRLF line ends; save it with LF", program)
		} else if exists {
			break
		}
	}
	return nil
}

// readHead returns as much of a container's regular file as the kernel reads for a #! line.
func readHead(pid int, name string) (head []byte, exists bool) {
	root, err := os.Open(fmt.Sprintf("/proc/%d/root", pid))
	if err != nil {
		return nil, false
	}
	defer root.Close()
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	fd, err := unix.Openat2(int(root.Fd()), name, &how)
	if err != nil {
		return nil, false
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFREG { // opening a device may have effects
		return nil, false
	}
	if f, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", fd)); err == nil {
		defer f.Close()
		head, _ = io.ReadAll(io.LimitReader(f, 256)) // the start reports an unreadable file
	}
	return head, true
}

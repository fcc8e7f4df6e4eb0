package sidecar

import (
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// This file is the resident helper that runs a container's health checks. The runtime starts it once, so each check
// inherits its user, cgroup, namespaces, capabilities, seccomp filter and security label.
//
// Requests and replies are frames: a length of 8 decimal digits, then that many bytes. A container keeps the helper
// that it started with across upgrades, so the format must not change.
//
//	request: TIMEOUT-NS \0 DIR \0 ARGUMENT-COUNT \0 ARGUMENT... \0 VARIABLE...
//	reply:   (EXIT-CODE | "timeout" | "failed") \0 END-OF-OUTPUT
//
// A helper spends nearly all its time waiting for a request, and an idle Go runtime costs 0.5 MB and three threads.
// When linked with the flag of fixtures/kit/keeperlink, the helper waits in entry_linux_*.s, before the runtime starts.
// Without that flag, as after `go install`, it works the same and waits in readFrame.

const (
	lengthDigits = 8
	maxOutput    = 4096
	// drainTime bounds the wait for output that a child of the check still holds open.
	drainTime = 5 * time.Second
)

// serveCheck answers one request, then executes itself again. That resets its memory for less than a garbage
// collector would cost.
func serveCheck() int {
	request, err := readFrame()
	if err != nil {
		return 0
	}
	// The orphans of a check would go to the container's first process, which may never reap them.
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // checks work without it
	result, output := "failed", []byte(nil)
	if fields := strings.Split(request, "\x00"); len(fields) > 3 {
		timeout, _ := strconv.ParseInt(fields[0], 10, 64)
		if n, _ := strconv.Atoi(fields[2]); n > 0 && n <= len(fields)-3 {
			result, output = runCheck(fields[3:3+n], fields[3+n:], fields[1], time.Duration(timeout))
		}
	}
	reapOrphans()
	length := strconv.Itoa(len(result) + 1 + len(output))
	header := strings.Repeat("0", lengthDigits-len(length)) + length
	if _, err := os.Stdout.WriteString(header + result + "\x00" + string(output)); err == nil {
		_ = syscall.Exec(os.Args[0], os.Args, ownEnv) // the agent starts another helper if this one ends
	}
	return 1
}

// reapOrphans collects the orphans that have ended. The others stay children of the helper until a later check.
func reapOrphans() {
	for {
		if pid, _ := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); pid <= 0 {
			return
		}
	}
}

// ownEnv is the helper's environment, before runCheck sets PATH.
var ownEnv = os.Environ()

func readFrame() (string, error) {
	header := make([]byte, lengthDigits)
	if _, err := io.ReadFull(os.Stdin, header); err != nil {
		return "", err
	}
	length, err := strconv.ParseUint(string(header), 10, 32)
	if err != nil {
		return "", err
	}
	body := make([]byte, length)
	_, err = io.ReadFull(os.Stdin, body)
	return string(body), err
}

// runCheck runs a command as the runtime would. If it cannot start, the agent repeats it through the runtime, which
// then reports the cause.
func runCheck(argv, env []string, dir string, timeout time.Duration) (result string, output []byte) {
	hasHome := false
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		hasHome = hasHome || name == "HOME"
		if name == "PATH" {
			_ = os.Setenv(name, value) // the name is valid
		}
	}
	if !hasHome { // runc looked it up for the helper
		env = append(env, "HOME="+os.Getenv("HOME"))
	}
	var pipe [2]int
	null, err := unix.Open(os.DevNull, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil || unix.Chdir(dir) != nil || unix.Pipe2(pipe[:], unix.O_CLOEXEC) != nil {
		return "failed", nil
	}
	file, err := lookPath(argv[0])
	if err != nil {
		return "failed", nil
	}
	pidfd := -1
	pid, err := syscall.ForkExec(file, argv, &syscall.ProcAttr{
		Env: env, Files: []uintptr{uintptr(null), uintptr(pipe[1]), uintptr(pipe[1])},
		Sys: &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL, PidFD: &pidfd},
	})
	if err != nil {
		return "failed", nil
	}
	_ = unix.Close(pipe[1])
	output, hasEnded := collect(pipe[0], pidfd, time.Now().Add(timeout))
	if !hasEnded {
		_ = unix.Kill(-pid, unix.SIGKILL) // it may have just ended
	}
	var status syscall.WaitStatus
	for err = syscall.EINTR; err == syscall.EINTR; { //nolint:errorlint // a bare errno
		_, err = syscall.Wait4(pid, &status, 0, nil)
	}
	switch {
	case err != nil || pidfd < 0:
		return "failed", nil
	case !hasEnded:
		return "timeout", output
	case status.Signaled():
		return strconv.Itoa(exitSignal + int(status.Signal())), output
	}
	return strconv.Itoa(status.ExitStatus()), output
}

// collect keeps the end of the output until the pipe is closed and the process has ended, or until the deadline.
func collect(pipe, pidfd int, deadline time.Time) (output []byte, hasEnded bool) {
	waiting := []unix.PollFd{{Fd: int32(pipe), Events: unix.POLLIN}, {Fd: int32(pidfd), Events: unix.POLLIN}}
	output = make([]byte, 0, 16*maxOutput)
	for (waiting[0].Fd >= 0 || waiting[1].Fd >= 0) && time.Now().Before(deadline) {
		if ready, _ := unix.Poll(waiting, int(time.Until(deadline).Milliseconds())+1); ready <= 0 {
			continue
		}
		if waiting[0].Revents != 0 {
			if n, _ := unix.Read(pipe, output[len(output):cap(output)]); n > 0 {
				output = output[:len(output)+n]
				output = append(output[:0], output[max(0, len(output)-maxOutput):]...)
			} else {
				waiting[0].Fd = -1
			}
		}
		if waiting[1].Revents != 0 {
			waiting[1].Fd, hasEnded = -1, true
			deadline = time.Now().Add(min(drainTime, time.Until(deadline)))
		}
	}
	return output, hasEnded
}

//go:build unix

package main

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// watchResize reports when the size of the terminal may have changed.
func watchResize() (changed <-chan os.Signal, stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGWINCH)
	return signals, func() { signal.Stop(signals) }
}

// hasPipedData reports whether a pipe has unread data. Some systems also report its end.
func hasPipedData(f *os.File) bool {
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	_, err := unix.Poll(fds, 0)
	return err == nil && fds[0].Revents&unix.POLLIN != 0
}

// supportsEscapes reports whether the file is a terminal.
func supportsEscapes(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

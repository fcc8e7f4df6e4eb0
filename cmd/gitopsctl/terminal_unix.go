//go:build unix

package main

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"
)

// watchResize reports when the size of the terminal may have changed.
func watchResize() (changed <-chan os.Signal, stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGWINCH)
	return signals, func() { signal.Stop(signals) }
}

// supportsEscapes reports whether the file is a terminal.
func supportsEscapes(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

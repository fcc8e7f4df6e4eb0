//go:build unix

package main

import (
	"os"
	"os/signal"
	"syscall"
)

// watchResize reports when the size of the terminal may have changed.
func watchResize() (changed <-chan os.Signal, stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGWINCH)
	return signals, func() { signal.Stop(signals) }
}

package main

import (
	"os"
	"time"

	"golang.org/x/sys/windows"
)

// watchResize reports when the size of the terminal may have changed. Windows has no signal for
// this, so the size is polled.
func watchResize() (changed <-chan time.Time, stop func()) {
	ticker := time.NewTicker(250 * time.Millisecond)
	return ticker.C, ticker.Stop
}

// hasPipedData assumes that a pipe has data.
func hasPipedData(*os.File) bool { return true }

// supportsEscapes enables ANSI escape sequences on a console and reports whether that worked.
func supportsEscapes(f *os.File) bool {
	console := windows.Handle(f.Fd())
	var mode uint32
	return windows.GetConsoleMode(console, &mode) == nil &&
		windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}

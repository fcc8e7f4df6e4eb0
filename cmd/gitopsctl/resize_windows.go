package main

import (
	"time"
)

// watchResize reports when the size of the terminal may have changed. Windows has no signal for
// this, so the size is polled.
func watchResize() (changed <-chan time.Time, stop func()) {
	ticker := time.NewTicker(250 * time.Millisecond)
	return ticker.C, ticker.Stop
}

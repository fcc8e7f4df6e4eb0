package sidecar

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// idle keeps the container of a one-off task alive. It returns after SIGTERM, or once no SIGCONT has come for a while.
func idle(patience string) int {
	limit, err := time.ParseDuration(patience)
	if err != nil {
		say("want idle DURATION")
		return exitUsage
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGCONT, syscall.SIGTERM)
	for {
		select {
		case s := <-signals:
			if s == syscall.SIGTERM {
				return 0
			}
		case <-time.After(limit):
			return 0
		}
	}
}

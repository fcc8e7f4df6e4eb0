package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
)

const addressCheckInterval = 5 * time.Second

// errAddressChanged ends the agent so that it starts again. A node announces its address only at its start.
var errAddressChanged = errors.New("the address of this machine has changed")

// watchAddress returns errAddressChanged once replacement has returned the same address twice in a row.
func watchAddress(ctx context.Context, replacement func() string) error {
	tick := time.NewTicker(addressCheckInterval)
	defer tick.Stop()
	for previous := ""; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		next := replacement()
		if next != "" && next == previous {
			return fmt.Errorf("%w to %s", errAddressChanged, next)
		}
		previous = next
	}
}

// replacementAddress returns the address to announce if the machine has lost the announced one, or "". An address of
// the other IP family is no replacement, because the other nodes cannot use it.
func (d *daemon) replacementAddress() string {
	if d.opts.advertise != "" || d.config.Store.View().Nodes.Len() < 2 {
		return ""
	}
	announced := net.ParseIP(d.config.Record.Addr)
	isAnnounced := func(a net.Addr) bool {
		prefix, ok := a.(*net.IPNet)
		return ok && prefix.IP.Equal(announced)
	}
	if local, err := net.InterfaceAddrs(); err != nil || slices.ContainsFunc(local, isAnnounced) {
		return ""
	}
	at, err := d.opts.addresses()
	isSameFamily := (announced.To4() == nil) == (net.ParseIP(at.ip).To4() == nil)
	if err != nil || at.ip == d.config.Record.Addr || !isSameFamily {
		return ""
	}
	return at.ip
}

// restartAgent replaces the process with a new agent, which needs no service manager. Containers keep running.
func restartAgent() error {
	program, err := os.Executable()
	if err == nil {
		err = syscall.Exec(program, os.Args, os.Environ())
	}
	return fmt.Errorf("restart the agent: %w", err)
}

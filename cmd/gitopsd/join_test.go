package main

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestAddresses(t *testing.T) {
	for _, c := range []struct{ bind, advertise, listens, gossips, reached, fails string }{
		{bind: "10.0.0.1", listens: "10.0.0.1:7440", gossips: "10.0.0.1:7441", reached: "10.0.0.1:7440"},
		{bind: "10.0.0.1:80", advertise: "192.0.2.7:7000", listens: "10.0.0.1:80", gossips: "10.0.0.1:81", reached: "192.0.2.7:7000"},
		{bind: "0.0.0.0:7440", advertise: "192.0.2.7", listens: "0.0.0.0:7440", gossips: "0.0.0.0:7441", reached: "192.0.2.7:7440"},
		{bind: "0.0.0.0:7440", advertise: "fd00::7", listens: "[::]:7440", gossips: "[::]:7441", reached: "[fd00::7]:7440"}, // 0.0.0.0 is no address of IPv6
		{bind: "[fd00::1]:7440", listens: "[fd00::1]:7440", gossips: "[fd00::1]:7441", reached: "[fd00::1]:7440"},
		{bind: "localhost", fails: "must be an IP address of this machine"},
		{bind: "10.0.0.1:0", fails: "not a port from 1 to 65534"},
		{bind: "10.0.0.1", advertise: "0.0.0.0", fails: "--advertise 0.0.0.0: must be an IP"},
	} {
		at, err := (&options{bind: c.bind, advertise: c.advertise}).addresses()
		switch {
		case c.fails != "":
			if err == nil || !strings.Contains(err.Error(), c.fails) {
				t.Errorf("%+v: %v", c, err)
			}
		case err != nil || at.bind != c.listens || at.gossipBind != c.gossips || at.port != c.reached:
			t.Errorf("%+v: %+v, %v", c, at, err)
		}
	}
}

// A machine that can't listen where it is to says so before it presents its token, which works once.
func TestPortIsTaken(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	other := l.Addr().String()
	for _, at := range []addresses{{bind: other, gossipBind: "127.0.0.1:0"}, {bind: "127.0.0.1:0", gossipBind: other}, {bind: "192.0.2.1:7440", gossipBind: "192.0.2.1:7441"}} {
		if err := at.free(t.Context()); err == nil || !strings.Contains(err.Error(), "--bind") {
			t.Errorf("%+v: %v", at, err)
		}
	}
	if err := (addresses{bind: "127.0.0.1:0", gossipBind: "127.0.0.1:0"}).free(t.Context()); err != nil {
		t.Error(err)
	}
}

// The starts of the agent are counted on a full disk, too: it has to run what is on the machine.
func TestCountOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=16k"); err != nil {
		t.Skipf("needs root for a small tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, 0); err != nil {
			t.Error(err)
		}
	})
	path := filepath.Join(dir, "incarnation")
	for want := uint64(1); want < 12; want++ { // to a number that is longer
		if n, err := count(path, 0); n != want || err != nil {
			t.Fatalf("start %d is counted as %d: %v", want, n, err)
		}
		if want == 1 {
			if err := os.WriteFile(filepath.Join(dir, "ballast"), make([]byte, 1<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
				t.Fatal(err)
			}
		}
	}
	if left, err := filepath.Glob(filepath.Join(dir, ".*")); len(left) > 0 || err != nil {
		t.Errorf("left behind: %q, %v", left, err)
	}
}

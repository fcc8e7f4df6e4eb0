package main

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// This file keeps the instances of one machine out of each other's addresses. One that runs nothing yet has no network that would show the others what it will use, so each
// writes its block into its instance's lock, beside the network namespace that it counts in.

const instanceLocks = "/run/gitopsd-*.lock"

// choosing lets one instance of the machine choose its block at a time. The lock is the directory's, so that no file is left.
func choosing() (done func(), err error) {
	dir, err := os.Open(filepath.Dir(instanceLocks))
	if err != nil {
		return nil, fmt.Errorf("allocate the node's address block: %w", err)
	}
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		dir.Close()
		return nil, fmt.Errorf("lock address block allocation: %w", err)
	}
	return func() { dir.Close() }, nil
}

// tellBlock writes down what this instance uses. A node that joins knows that when it starts again.
func (o *options) tellBlock(block string) error {
	space, err := os.Readlink("/proc/self/ns/net")
	if err == nil {
		err = os.WriteFile(o.instanceLock(), []byte(space+" "+block+"\n"), 0o600)
	}
	if err != nil {
		return fmt.Errorf("record address block %s for other instances: %w", block, err)
	}
	return nil
}

// otherBlocks are those of the other instances of this machine.
func (o *options) otherBlocks() (blocks []netip.Prefix) {
	space, _ := os.Readlink("/proc/self/ns/net") // without it nothing matches
	files, _ := filepath.Glob(instanceLocks)     // the pattern is well-formed
	for _, path := range files {
		text, err := os.ReadFile(path)
		in, block, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
		if p, bad := netip.ParsePrefix(block); err == nil && bad == nil && in == space && path != o.instanceLock() {
			blocks = append(blocks, p)
		}
	}
	return blocks
}

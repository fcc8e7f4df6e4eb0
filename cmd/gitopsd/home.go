package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// A node's images, imported ones included, are in one containerd. The node records which one, so that it does not
// switch when another is installed or when its own starts late.

const (
	privateContainerd = "private"
	homeFix           = "run `systemctl start containerd`, or `gitopsd teardown` to start over without them"
)

func (o *options) homeFile() string { return filepath.Join(o.dataDir, "containerd-home") }

// recordedHome returns the socket of the containerd that holds the node's images. It is empty without a record, and
// after the operator changed --containerd.
func (o *options) recordedHome() string {
	text, _ := os.ReadFile(o.homeFile()) // without a record, the node chooses again
	switch asked, used, _ := strings.Cut(strings.TrimSpace(string(text)), "\n"); {
	case asked != o.containerd:
		return ""
	case used == privateContainerd:
		return o.ownContainerd(nil).Address()
	}
	return o.containerd
}

func (o *options) recordHome(address string) error {
	if address == o.recordedHome() {
		return nil
	}
	if address != o.containerd {
		address = privateContainerd
	}
	if err := replaceFile(o.homeFile(), []byte(o.containerd+"\n"+address+"\n")); err != nil {
		return fmt.Errorf("record the node's containerd: %w", err)
	}
	return nil
}

package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/plugins/snapshots/overlay/overlayutils"
)

// ErrNotProbed means that a snapshotter can only be tested through a running containerd.
var ErrNotProbed = errors.New("not tested, because containerd is not running")

// HostSupport describes the containerd of a machine.
type HostSupport struct {
	Running        bool   // something listens on the socket
	Err            error  // why it does not respond as containerd
	Version        string // of the running containerd, or else of the one in PATH; may be empty
	Root           string // directory on the file system that holds snapshots
	SnapshotterErr error
}

// InspectHost examines the containerd at address. If none is running, it tests whether a private one
// could keep snapshots in the existing directory dir. Unlike Open, it leaves nothing behind.
func InspectHost(ctx context.Context, address, snapshotter, dir string) HostSupport {
	support := HostSupport{Root: dir}
	if conn, err := new(net.Dialer).DialContext(ctx, "unix", address); err == nil {
		conn.Close()
		support.Running = true
		if err := support.query(ctx, address, snapshotter); err != nil {
			support.Err = fmt.Errorf("containerd at %s does not respond: %w", address, err)
		}
	} else {
		out, _ := exec.CommandContext(ctx, "containerd", "--version").Output() // empty if not installed
		if fields := strings.Fields(string(out)); len(fields) > 2 {
			support.Version = fields[2] // after the program and its module
		}
		if snapshotter != "overlayfs" && snapshotter != "native" {
			support.SnapshotterErr = ErrNotProbed
		}
	}
	if snapshotter == "overlayfs" && support.SnapshotterErr == nil {
		support.SnapshotterErr = overlayutils.Supported(support.Root)
	}
	return support
}

func (s *HostSupport) query(ctx context.Context, address, snapshotter string) error {
	c, err := client.New(address)
	if err != nil {
		return err
	}
	defer c.Close()
	version, err := c.Version(ctx)
	if err != nil {
		return err
	}
	s.Version = version.Version
	list, err := c.IntrospectionService().Plugins(ctx, "type==io.containerd.snapshotter.v1")
	if err != nil {
		return err
	}
	for _, plugin := range list.Plugins {
		if plugin.ID != snapshotter {
			continue
		}
		s.Root = cmp.Or(plugin.Exports["root"], s.Root)
		if plugin.InitErr != nil {
			s.SnapshotterErr = errors.New(plugin.InitErr.Message)
		}
		return nil
	}
	s.SnapshotterErr = errors.New("containerd has no such snapshotter")
	return nil
}

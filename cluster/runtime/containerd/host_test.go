package containerd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func mountForTest(t *testing.T, kind, options string) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount(kind, dir, kind, 0, options); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func TestSharedBindJoinsTheHostPeerGroup(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	dir := mountForTest(t, "tmpfs", "")
	s := n.spec("shared", "info")
	s.Mounts = []runtime.HostMount{{Type: "bind", Source: dir, Target: "/media", Options: []string{"rbind", "rshared"}}}
	n.must(unix.Mount("", dir, "", unix.MS_PRIVATE, ""))
	if err := n.Create(n.ctx, s); err == nil || !strings.Contains(err.Error(), "--make-shared "+dir) {
		t.Fatalf("private source: %v", err)
	}
	n.must(unix.Mount("", dir, "", unix.MS_SHARED, ""))
	n.must(n.Create(n.ctx, s))
	onHost, err := mount.Lookup(dir)
	n.must(err)
	inside, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", n.get(s.ID).PID))
	n.must(err)
	if !strings.Contains(string(inside), " /media rw,relatime "+onHost.Optional+" ") {
		t.Errorf("/media is not in peer group %s:\n%s", onHost.Optional, inside)
	}
}

// A power cut can leave the directory of a snapshot without its record, so that the next one gets the same number.
func TestSnapshotterAfterAPowerCut(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	sup := &Supervisor{Dir: mountForTest(t, "tmpfs", ""), RunDir: filepath.Join(lab.dir, "after-power-cut")}
	n.must(sup.prepare())
	_, err := sup.start()
	n.must(err)
	defer func() { n.must(sup.Stop(n.ctx)) }()
	n.must(sup.Ready(n.ctx))
	snapshots := filepath.Join(sup.Dir, "root", "io.containerd.snapshotter.v1.overlayfs", "snapshots")
	n.must(errors.Join(os.Mkdir(snapshots+"/1", 0o700), os.Mkdir(snapshots+"/1/fs", 0o700)))

	o := nodeOptions()
	o.Address = sup.Address()
	r, err := Open(n.ctx, o)
	n.must(err)
	n.must(errors.Join(r.CheckSnapshotter(n.ctx), r.Close()))
}

// overlayfs cannot be stacked on itself, as when the agent runs in a container. The native snapshotter can.
func TestSnapshotterOnOverlay(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.must(n.CheckSnapshotter(n.ctx))

	disk := mountForTest(t, "tmpfs", "")
	n.must(errors.Join(os.Mkdir(disk+"/upper", 0o700), os.Mkdir(disk+"/work", 0o700)))
	root := mountForTest(t, "overlay", fmt.Sprintf("lowerdir=%s,upperdir=%s/upper,workdir=%[2]s/work", t.TempDir(), disk))
	sup := &Supervisor{Dir: root, RunDir: filepath.Join(lab.dir, "on-overlay")}
	n.must(sup.prepare())
	_, err := sup.start()
	n.must(err)
	defer func() { n.must(sup.Stop(n.ctx)) }()
	n.must(sup.Ready(n.ctx))

	o := nodeOptions()
	o.Address = sup.Address()
	for _, o.Snapshotter = range []string{"overlayfs", "misspelled"} {
		r, err := Open(n.ctx, o)
		if err == nil {
			err = errors.Join(r.CheckSnapshotter(n.ctx), r.Close())
		}
		if err == nil || !strings.Contains(err.Error(), "--snapshotter") {
			t.Errorf("%s: %v", o.Snapshotter, err)
		}
	}
	o.Snapshotter = "native"
	native := &node{t: t, ctx: n.ctx, logs: n.logs}
	native.open(o)
	defer native.end(n.ctx)
	n.must(native.CheckSnapshotter(n.ctx))
	n.must(native.Create(n.ctx, native.spec("native", "info")))
	for _, file := range []string{".dockerenv", "etc/mtab"} {
		_, err := os.Lstat(fmt.Sprintf("/proc/%d/root/%s", native.get("native").PID, file))
		n.must(err)
	}
	native.o.Snapshotter = "overlayfs" // teardown may be run without --snapshotter
}

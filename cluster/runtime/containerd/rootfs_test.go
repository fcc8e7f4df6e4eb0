package containerd

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// device makes a block device with an ext4 file system, gone with the test.
func device(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "disk")
	for _, args := range [][]string{{"truncate", "-s", "16M", file}, {"mkfs.ext4", "-q", file}} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Skipf("needs a file system to mount: %s: %v: %s", args[0], err, out)
		}
	}
	out, err := exec.Command("losetup", "--find", "--show", file).Output()
	if err != nil {
		t.Skipf("needs a loop device: %v", err)
	}
	dev := strings.TrimSpace(string(out))
	t.Cleanup(func() {
		if out, err := exec.Command("losetup", "--detach", dev).CombinedOutput(); err != nil {
			t.Errorf("detach %s: %v: %s", dev, err, out)
		}
	})
	return dev
}

// A volume with a file system of its own is mounted by the host, whatever networks the container has, and shared by all that mount it, each as writable
// as it says. The host has no mount of it left once a container is made, and what a container has stays.
func TestVolumeWithAFileSystemOfItsOwn(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	dev := device(t)
	on := func(id, access string, command ...string) runtime.ContainerSpec {
		s := n.spec(id, command...)
		s.Mounts = []runtime.HostMount{{Type: "bind", Source: "sub/dir", Target: "/share", Options: []string{"rbind", access},
			From: &runtime.FileSystem{Type: "ext4", Device: dev, Options: []string{"rw", "noatime"}}}}
		return s
	}
	writer := on("writer", "rw", "sh", "-c", "touch /share/mine; sleep 600")
	n.start(writer)
	if table, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(table), dev) {
		t.Errorf("%s is still mounted on the host (%v)", dev, err)
	}
	reader := on("reader", "ro", "sh", "-c", "touch /share/other; ls /share; cat /proc/self/mountinfo")
	try := 0
	n.until("the writer to have written", func() bool {
		try++
		reader.ID = fmt.Sprint("reader-", try)
		reader.LogDir = filepath.Join(n.logs, reader.ID)
		out := n.output(reader)
		if !strings.Contains(out, "read-only file system") || !strings.Contains(out, "noatime") {
			t.Fatalf("the reader says\n%s", out)
		}
		return strings.Contains(out, "mine")
	})
	n.must(n.Remove(n.ctx, "writer"))
}

// What policy knows as it is, is mounted as it is: a link that was put there since is not followed.
func TestALinkThatWasPutIntoAMount(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	dir, secret := t.TempDir(), t.TempDir()
	n.must(os.WriteFile(filepath.Join(dir, "file"), []byte("mine"), 0o644))
	n.must(os.WriteFile(filepath.Join(secret, "file"), []byte("not yours"), 0o644))
	n.must(os.Symlink(secret, filepath.Join(dir, "link")))
	n.must(os.Symlink(secret+"/file", filepath.Join(dir, "filelink")))
	on := func(id string, sources ...string) runtime.ContainerSpec {
		s := n.spec(id, "sh", "-c", "cat /0/file; cat /1")
		for i, source := range sources {
			s.Mounts = append(s.Mounts, runtime.HostMount{Type: "bind", Source: source, Target: fmt.Sprint("/", i), Options: []string{"rbind", "ro"}, Real: true})
		}
		return s
	}
	if out := n.output(on("good", dir, dir+"/file")); out != "minemine\n" {
		t.Errorf("got %q", out)
	}
	if err := hasSources(os.Getpid(), map[string]fileID{dir: {1, 1}}); err == nil || !strings.Contains(err.Error(), "was replaced") {
		t.Errorf("another directory than the one that was judged: %v", err)
	}
	for i, source := range []string{dir + "/link", dir + "/link/file", dir + "/filelink"} {
		if err := n.Create(n.ctx, on(fmt.Sprint("bad", i), source)); err == nil || !strings.Contains(err.Error(), "replaced by a symbolic link") {
			t.Errorf("%s: %v", source, err)
		}
	}
}

// Whoever writes to the directory that a mount's source is in puts a link to something else in its place, again and again, while containers are made. None is made with that.
func TestLinkThatTakesTheSourcesPlace(t *testing.T) {
	n := newNode(t)
	dir := t.TempDir()
	at, link := filepath.Join(dir, "data"), filepath.Join(dir, "link")
	n.must(os.Mkdir(at, 0o755))
	n.must(os.WriteFile(filepath.Join(at, "ours"), nil, 0o644))
	n.must(os.Symlink(n.o.StateDir, link))
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			default:
				_ = unix.Renameat2(unix.AT_FDCWD, at, unix.AT_FDCWD, link, unix.RENAME_EXCHANGE)
			}
		}
	}()
	refused := 0
	for i := range 10 {
		s := n.spec(fmt.Sprint("app-", i), "sh", "-c", "ls /data")
		s.Mounts = []runtime.HostMount{{Type: "bind", Source: at, Target: "/data", Options: []string{"rbind", "ro"}, Real: true}}
		if err := n.Create(n.ctx, s); err != nil {
			if !strings.Contains(err.Error(), "after validation") {
				t.Fatal(err)
			}
			refused++
			continue
		}
		n.must(n.Start(n.ctx, s.ID))
		n.exited(s.ID)
		if got := n.log(s); !strings.HasSuffix(got, " ours\n") {
			t.Errorf("a container sees %q", got)
		}
	}
	close(stop)
	<-stopped
	if refused == 0 {
		t.Error("none was refused: the test shows nothing")
	}
}

// A container may put a link into a share, where another one mounts a directory of it: that mount is looked at like those of the host's own directories.
func TestADirectoryOfAShareIsLookedAt(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts")
	}
	dir := t.TempDir()
	state := filepath.Join(dir, "state")
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "real"), 0o700), os.Symlink("real", state)); err != nil {
		t.Fatal(err)
	}
	r := &Runtime{o: Options{StateDir: state, Logger: slog.New(slog.DiscardHandler)}}
	spec := runtime.ContainerSpec{Mounts: []runtime.HostMount{{Source: "sub", Target: "/share", From: &runtime.FileSystem{Type: "tmpfs", Device: "share"}}}}
	done, err := r.mountVolumes(t.Context(), &spec)
	defer done()
	if err != nil {
		t.Fatal(err)
	}
	if seen, err := sources(spec.Mounts); err != nil || len(seen) != 1 {
		t.Fatalf("saw %v, %v", seen, err)
	}
	sub := spec.Mounts[0].Source
	if err := errors.Join(os.Remove(sub), os.Symlink("/", sub)); err != nil {
		t.Fatal(err)
	}
	if _, err := sources(spec.Mounts); err == nil || !strings.Contains(err.Error(), "replaced by a symbolic link") {
		t.Errorf("a link in the place of the directory: %v", err)
	}
}

func TestMountErrorsTellTheWayOutAndNoPassword(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	for _, test := range []struct {
		from      runtime.FileSystem
		want      string
		permanent bool
	}{
		{runtime.FileSystem{Type: "nosuchfs", Device: "//nas/films", Options: []string{"password=hush"}}, "does not support file system type nosuchfs; install", false},
		{runtime.FileSystem{Type: "ext4", Device: "/no/such/device"}, "mount /no/such/device at /share: no such file", false},
		{runtime.FileSystem{Type: "tmpfs", Device: "x", Options: []string{"password=hush"}}, "rejected the mount options", false},
		{runtime.FileSystem{Type: "fuse3.touch", Device: "/tmp/run-by-a-volume"}, "FUSE file systems are not supported", true},
	} {
		s := n.spec("app", "info")
		s.Mounts = []runtime.HostMount{{Type: "bind", Target: "/share", Options: []string{"rbind"}, From: &test.from}}
		err := n.Create(n.ctx, s)
		if text := fmt.Sprint(err); err == nil || !strings.Contains(text, test.want) || strings.Contains(text, "hush") || errors.Is(err, runtime.ErrPermanent) != test.permanent {
			t.Errorf("%+v: got %v, want %q, permanent: %v", test.from, err, test.want, test.permanent)
		}
	}
	if left, err := filepath.Glob(filepath.Join(n.o.StateDir, mountPrefix+"*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// `gitopsd import` connects beside the agent: a view of an image that is in use then stays, and one that a killed agent left goes with the next agent.
func TestAGuestLeavesViewsAlone(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	ref, digest := n.image(workload)
	img, err := n.Runtime.facts(n.in(n.ctx), ref, digest, "")
	n.must(err)
	for _, guest := range []bool{true, false} {
		err := n.withImage(n.in(n.ctx), img.chain, func(root string) error {
			o := n.o
			o.Guest = guest
			other, err := Open(n.ctx, o)
			if err != nil {
				return err
			}
			defer other.Close()
			_, err = os.Stat(filepath.Join(root, "app"))
			return err
		})
		if (err == nil) != guest {
			t.Errorf("guest %v: %v", guest, err)
		}
	}
}

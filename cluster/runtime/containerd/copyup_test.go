package containerd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func needRoot(t *testing.T) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root to change owners")
	}
}

func TestCopyUpKeepsEverythingAboutFiles(t *testing.T) {
	needRoot(t)
	image, volume := t.TempDir(), t.TempDir()
	data := filepath.Join(image, "data")
	old := time.Date(2020, 2, 3, 4, 5, 6, 789, time.UTC)
	err := errors.Join(
		os.MkdirAll(filepath.Join(data, "sub"), 0o755),
		os.WriteFile(filepath.Join(data, "sub/a"), []byte("content"), 0o644),
		os.Chown(filepath.Join(data, "sub/a"), 12, 34),
		os.Chmod(filepath.Join(data, "sub/a"), 0o640|os.ModeSetgid),
		unix.Setxattr(filepath.Join(data, "sub/a"), "user.note", []byte("n"), 0),
		os.Link(filepath.Join(data, "sub/a"), filepath.Join(data, "b")),
		os.Symlink("../../../../etc/passwd", filepath.Join(data, "link")),
		os.Lchown(filepath.Join(data, "link"), 56, 78),
		unix.Mkfifo(filepath.Join(data, "pipe"), 0o600),
		unix.Mknod(filepath.Join(data, "null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))),
		os.Chtimes(filepath.Join(data, "sub/a"), old, old),
		os.Chtimes(filepath.Join(data, "sub"), old, old),
		os.Chown(data, 9, 9), os.Chmod(data, 0o700), os.Chtimes(data, old, old),
	)
	if err != nil {
		t.Fatal(err)
	}
	if err := copyUp(image, "/data", volume); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{".", "sub", "sub/a", "b", "link", "pipe", "null"} {
		if got, want := describe(t, filepath.Join(volume, name)), describe(t, filepath.Join(data, name)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	note := make([]byte, 8)
	if n, err := unix.Getxattr(filepath.Join(volume, "sub/a"), "user.note", note); err != nil || string(note[:n]) != "n" {
		t.Errorf("attribute %q, %v", note[:n], err)
	}
	if again, err := needsCopy(volume); again || err != nil {
		t.Errorf("a filled volume needs a copy: %v, %v", again, err)
	}
}

func describe(t *testing.T, file string) string {
	t.Helper()
	var st unix.Stat_t
	if err := unix.Lstat(file, &st); err != nil {
		t.Fatal(err)
	}
	to, _ := os.Readlink(file)
	var content []byte
	if st.Mode&unix.S_IFMT == unix.S_IFREG {
		content, _ = os.ReadFile(file)
	}
	mtime := fmt.Sprint(st.Mtim)
	links := uint64(st.Nlink) //nolint:unconvert // 32 bits wide on arm64
	if st.Mode&unix.S_IFMT == unix.S_IFLNK {
		mtime = "" // cannot be set through os.Root
	}
	return fmt.Sprintf("%o %d:%d %d %s %q %q %d", st.Mode, st.Uid, st.Gid, st.Rdev, mtime, to, content, links)
}

func TestCopyUpStaysInside(t *testing.T) {
	needRoot(t)
	outside := t.TempDir()
	if err := os.WriteFile(filepath.Join(outside, "secret"), []byte("s"), 0o600); err != nil {
		t.Fatal(err)
	}
	image := t.TempDir()
	err := errors.Join(os.Symlink(outside, filepath.Join(image, "absolute")),
		os.Symlink("../../../../../../../../"+outside, filepath.Join(image, "relative")),
		os.MkdirAll(filepath.Join(image, "real/dir"), 0o755), os.WriteFile(filepath.Join(image, "real/dir/f"), nil, 0o600),
		os.Symlink("/real", filepath.Join(image, "inside")), os.WriteFile(filepath.Join(image, "file"), nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for target, want := range map[string]int{
		"/absolute": 0, "/relative": 0, "/none": 0, "/file": 0, "/file/below": 0, "/inside/dir": 1, "/../../real/dir": 1,
	} {
		volume := t.TempDir()
		if err := copyUp(image, target, volume); err != nil {
			t.Errorf("%s: %v", target, err)
		}
		if names, _ := os.ReadDir(volume); len(names) != want {
			t.Errorf("%s: copied %v", target, names)
		}
	}
}

func TestHalfFilledVolumeIsFilledAgain(t *testing.T) {
	needRoot(t)
	image, volume := t.TempDir(), t.TempDir()
	err := errors.Join(os.Mkdir(filepath.Join(image, "d"), 0o755), os.WriteFile(filepath.Join(image, "d/whole"), []byte("whole"), 0o600),
		os.WriteFile(filepath.Join(volume, copyMark), nil, 0o600), os.WriteFile(filepath.Join(volume, "whole"), []byte("wh"), 0o600),
		os.WriteFile(filepath.Join(volume, "upload"), nil, 0o600)) // by a container that runs
	if err != nil {
		t.Fatal(err)
	}
	if again, err := needsCopy(volume); !again || err != nil {
		t.Fatalf("not seen: %v", err)
	}
	if err := copyUp(image, "/d", volume); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(filepath.Join(volume, "whole")); string(b) != "whole" {
		t.Errorf("content %q, %v", b, err)
	}
	if names, _ := os.ReadDir(volume); len(names) != 2 {
		t.Errorf("left: %v", names)
	}
}

// All containers of a volume that are made at once find it whole, and what one of them has written by then stays.
func TestManyFillOneVolume(t *testing.T) {
	needRoot(t)
	image, volume := t.TempDir(), t.TempDir()
	const files = 100
	for i := range files {
		dir := filepath.Join(image, "data", fmt.Sprint(i))
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "f"), []byte("whole"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	var r Runtime
	var group errgroup.Group
	for i := range 8 {
		group.Go(func() error {
			if err := r.fillOnce(image, "/data", volume); err != nil {
				return err
			}
			if whole, _ := filepath.Glob(filepath.Join(volume, "*", "f")); len(whole) != files {
				return fmt.Errorf("container %d finds %d of %d files", i, len(whole), files)
			}
			return os.WriteFile(filepath.Join(volume, fmt.Sprint("written-", i)), nil, 0o600)
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	if written, _ := filepath.Glob(filepath.Join(volume, "written-*")); len(written) != 8 {
		t.Errorf("of what 8 containers wrote there is %v", written)
	}
}

// A container whose image has nothing for the volume may write to it before another one's fills it.
func TestFillingLeavesWhatIsWrittenMeanwhile(t *testing.T) {
	needRoot(t)
	image, volume := t.TempDir(), t.TempDir()
	err := errors.Join(os.WriteFile(filepath.Join(image, "conf"), []byte("of the image"), 0o600), os.WriteFile(filepath.Join(image, "other"), nil, 0o600),
		os.WriteFile(filepath.Join(volume, "conf"), []byte("written"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	if err := copyUp(image, "/", volume); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(filepath.Join(volume, "conf")); string(b) != "written" {
		t.Errorf("content %q, %v", b, err)
	}
	if _, err := os.Stat(filepath.Join(volume, "other")); err != nil {
		t.Error(err)
	}
}

// A directory of the host may be a share that another machine fills at the same time: what looks half full is then no crash's.
func TestAnotherMachineFillsTheVolume(t *testing.T) {
	needRoot(t)
	image, volume := t.TempDir(), t.TempDir()
	file := filepath.Join(volume, "conf")
	err := errors.Join(os.WriteFile(filepath.Join(image, "conf"), []byte("of the image"), 0o600), os.WriteFile(file, []byte("of the ima"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	other, err := os.Create(filepath.Join(volume, copyMark))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if err := unix.Flock(int(other.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	if err := copyUp(image, "/", volume); !errors.Is(err, runtime.ErrUnavailable) {
		t.Errorf("got %v, want an error that passes", err)
	}
	if b, err := os.ReadFile(file); string(b) != "of the ima" {
		t.Errorf("its half became %q, %v", b, err)
	}
	other.Close() // it crashed
	if err := copyUp(image, "/", volume); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(file); string(b) != "of the image" {
		t.Errorf("after a crash there is %q, %v", b, err)
	}
}

// A volume that is a directory of the host is filled like any other, by all of the containers that are made with it at once. Where a link was put in its place, nothing is
// written, and where root may not write, the container starts all the same.
func TestDirectoryOfTheHostIsFilled(t *testing.T) {
	n := newNode(t)
	dir, secret := t.TempDir(), t.TempDir()
	link := filepath.Join(dir, "link")
	n.must(os.Symlink(secret, link))
	on := func(id, source string) runtime.ContainerSpec {
		s := n.spec(id, "sh", "-c", "cat /data/hello; touch /data/"+id)
		s.Spec.User = "app"
		s.Mounts = []runtime.HostMount{{Type: "bind", Source: source, Target: "/data", Real: true, CopyUp: true}}
		return s
	}
	empty := filepath.Join(dir, "empty")
	n.must(os.Mkdir(empty, 0o755))
	var group errgroup.Group
	for i := range 4 {
		s := on(fmt.Sprint("app", i), empty)
		group.Go(func() error { return n.Create(n.ctx, s) })
	}
	n.must(group.Wait())
	for i := range 4 {
		s := on(fmt.Sprint("app", i), empty)
		n.must(n.Start(n.ctx, s.ID))
		n.exited(s.ID)
		if out := n.log(s); !strings.HasPrefix(out, "hello") || strings.Contains(out, "denied") {
			t.Errorf("%s says\n%s", s.ID, out)
		}
	}
	if names, _ := filepath.Glob(empty + "/app*"); len(names) != 4 {
		t.Errorf("of what 4 containers wrote there is %v", names)
	}
	if err := n.Create(n.ctx, on("bad", link)); err == nil || !strings.Contains(err.Error(), "replaced by a symbolic link") {
		t.Errorf("a link in the way: %v", err)
	}
	if names, _ := os.ReadDir(secret); len(names) > 0 {
		t.Errorf("%v was written behind a link", names)
	}
	own := filepath.Join(dir, "own")
	n.must(errors.Join(os.Mkdir(own, 0o755), os.Chown(own, 4711, 4712)))
	n.must(n.Create(n.ctx, on("own", own)))
	var st unix.Stat_t
	if err := unix.Stat(own, &st); err != nil || st.Uid != 4711 || st.Gid != 4712 {
		t.Errorf("somebody gave the directory an owner, and now it is %d:%d: %v", st.Uid, st.Gid, err)
	}
	fixed := filepath.Join(dir, "fixed")
	n.must(os.Mkdir(fixed, 0o755))
	n.must(unix.Mount("fixed", fixed, "tmpfs", unix.MS_RDONLY, ""))
	defer func() { n.must(unix.Unmount(fixed, unix.MNT_DETACH)) }()
	if out := n.output(on("fixed", fixed)); !strings.Contains(out, "no such file") {
		t.Errorf("where nothing can be written, it says\n%s", out)
	}
}

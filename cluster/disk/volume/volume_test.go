package volume

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// holder is a data root of the test's, and a directory with a file outside of that.
func holder(t *testing.T) (data, outside string) {
	dir := t.TempDir()
	data, outside = filepath.Join(dir, "data"), filepath.Join(dir, "outside")
	files(t, outside, "precious")
	return data, outside
}

func files(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func there(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// made makes a named volume as a task's start does, with files in it.
func made(t *testing.T, data, name string, names ...string) string {
	t.Helper()
	if err := Make(data, name); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(data, volumesDir, name)
	files(t, dir, names...)
	return dir
}

// A volume goes with all that is in it and with nothing else: links in it are removed, not followed.
func TestAVolumeIsRemoved(t *testing.T) {
	data, outside := holder(t)
	dir := made(t, data, "shop_db", "a/b/c", ".hidden")
	beside := made(t, data, "shop_db2", "stays")
	for _, to := range []string{outside, "../shop_db2", filepath.Join(outside, "precious")} {
		if err := os.Symlink(to, filepath.Join(dir, "to"+strings.ReplaceAll(to, "/", "_"))); err != nil {
			t.Fatal(err)
		}
	}
	vol := state.Volume{Name: "shop_db", Kind: manifest.MountVolume, Stack: "shop"}
	for _, again := range []string{"", "again"} {
		if kept, err := Remove(data, vol); kept || err != nil {
			t.Fatalf("%s: kept %v, %v", again, kept, err)
		}
	}
	if there(dir) || there(filepath.Join(data, madeDir, "shop_db")) {
		t.Error("it is still there")
	}
	if !there(filepath.Join(outside, "precious")) || !there(filepath.Join(beside, "stays")) {
		t.Error("something else went with it")
	}
}

// Where the volume's own directory is a link, the link goes and what it leads to stays.
func TestAVolumeThatIsALink(t *testing.T) {
	data, outside := holder(t)
	link := made(t, data, "shop_db")
	if err := os.Remove(link); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(outside, link); err != nil {
		t.Fatal(err)
	}
	if kept, err := Remove(data, state.Volume{Name: "shop_db", Kind: manifest.MountVolume, Stack: "shop"}); kept || err != nil || there(link) {
		t.Errorf("kept %v, %v, there %v", kept, err, there(link))
	}
	// A link in the way leads out: nothing is removed.
	if err := os.MkdirAll(filepath.Join(data, dataDir), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(outside, filepath.Join(data, dataDir, "shop")); err != nil {
		t.Fatal(err)
	}
	if _, err := Remove(data, state.Volume{Name: "shop/precious", Kind: manifest.MountData, Stack: "shop"}); err == nil {
		t.Error("a link in the way was followed")
	}
	if !there(filepath.Join(outside, "precious")) {
		t.Error("what the links lead to is gone")
	}
}

// A directory that was there before is a person's.
func TestAVolumeThatWasThereIsKept(t *testing.T) {
	data, _ := holder(t)
	files(t, filepath.Join(data, volumesDir, "mine"), "file")
	if err := Make(data, "mine"); err != nil {
		t.Fatal(err)
	}
	kept, err := Remove(data, state.Volume{Name: "mine", Kind: manifest.MountVolume, Stack: "shop"})
	if !kept || err != nil || !there(filepath.Join(data, volumesDir, "mine", "file")) {
		t.Errorf("kept %v, %v", kept, err)
	}
}

// Names that lead elsewhere are refused, whatever the log says.
func TestNamesOfVolumesThatLeadElsewhere(t *testing.T) {
	data, outside := holder(t)
	files(t, filepath.Join(data, "data", "other"), "file")
	files(t, filepath.Join(data, "anonymous", "other", "web.1"), "file")
	for _, vol := range []state.Volume{
		{Kind: manifest.MountVolume, Name: "../outside"},
		{Kind: manifest.MountVolume, Name: ".."},
		{Kind: manifest.MountVolume, Name: "."},
		{Kind: manifest.MountVolume, Name: ""},
		{Kind: manifest.MountVolume, Name: outside},
		{Kind: manifest.MountVolume, Name: "a/b"},
		{Kind: manifest.MountData, Name: "shop/../other/file", Stack: "shop"},
		{Kind: manifest.MountData, Name: "shop/../../../outside", Stack: "shop"},
		{Kind: manifest.MountData, Name: "shop", Stack: "shop"},
		{Kind: manifest.MountData, Name: "shop/.", Stack: "shop"},
		{Kind: manifest.MountData, Name: "other/file", Stack: "shop"},
		{Kind: manifest.MountAnonymous, Name: "other/web.1/file", Stack: "shop"},
		{Kind: manifest.MountAnonymous, Name: "shop/../..", Stack: "shop"},
		{Kind: manifest.MountAnonymous, Name: "shop/web.1/..", Stack: "shop"},
		{Kind: manifest.MountAnonymous, Name: "shop/web.1", Stack: "shop"},
		{Kind: manifest.MountBind, Name: outside, Stack: "shop"},
	} {
		if _, err := Remove(data, vol); err == nil {
			t.Errorf("%s %q was taken", vol.Kind, vol.Name)
		}
	}
	for _, path := range []string{filepath.Join(outside, "precious"), filepath.Join(data, "data/other/file"), filepath.Join(data, "anonymous/other/web.1/file")} {
		if !there(path) {
			t.Errorf("%s is gone", path)
		}
	}
}

// Slots of stacks and services whose names run into each other have directories of their own, and what is removed of one leaves the others.
func TestAnonymousVolumesApart(t *testing.T) {
	names := []string{"a/b_c.1/x", "a_b/c.1/x", "a/b_c.1/x/y", "a/b_c.1/x_y", "a/b_c.1/x%2Fy", "a/b_c.11/x"}
	seen := map[string]string{}
	for _, name := range names {
		dir := anonymousDir(name)
		if other, twice := seen[dir]; twice {
			t.Errorf("%s and %s are both at %s", name, other, dir)
		}
		seen[dir] = name
	}
	data, _ := holder(t)
	for _, name := range names {
		files(t, filepath.Join(data, anonymousDir(name)), "file")
	}
	for i, name := range names {
		stack, _, _ := strings.Cut(name, "/")
		if _, err := Remove(data, state.Volume{Kind: manifest.MountAnonymous, Name: name, Stack: stack}); err != nil {
			t.Fatal(err)
		}
		for k, other := range names {
			if there(filepath.Join(data, anonymousDir(other), "file")) != (k > i) {
				t.Errorf("after %s was removed: %s", name, other)
			}
		}
	}
	if there(filepath.Join(data, "anonymous", "a")) {
		t.Error("the directory of the stack stays, empty")
	}
}

// What is mounted in a volume is no part of it.
func TestAVolumeWithAMountInIt(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts something")
	}
	data, outside := holder(t)
	dir := made(t, data, "shop_db", "sub dir/file", "own")
	at := filepath.Join(dir, "sub dir")
	if err := unix.Mount(outside, at, "", unix.MS_BIND, ""); err != nil {
		t.Skip("can't mount here: ", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(at, unix.MNT_DETACH) })
	vol := state.Volume{Name: "shop_db", Kind: manifest.MountVolume, Stack: "shop"}
	if _, err := Remove(data, vol); err == nil || !strings.Contains(err.Error(), at) {
		t.Errorf("got %v, want an error that names %s", err, at)
	}
	if !there(filepath.Join(outside, "precious")) || !there(filepath.Join(dir, "own")) {
		t.Error("files are gone although something is mounted there")
	}
	if err := unix.Unmount(at, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := Remove(data, vol); err != nil || there(dir) || !there(filepath.Join(outside, "precious")) {
		t.Errorf("after it was unmounted: %v", err)
	}
}

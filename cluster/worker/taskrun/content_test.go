package taskrun

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// contentTree writes the named files, each with its name as content, and returns their directory.
func contentTree(t *testing.T, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(name), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// listTree lists a tree, with a trailing slash on directories.
func listTree(t *testing.T, dir string) string {
	t.Helper()
	var names []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			name += "/"
		}
		names = append(names, name)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(names[1:], " ")
}

func TestNestedMountPoints(t *testing.T) {
	j := mounter(t, manifest.Service{})
	shared := contentTree(t, "index.html")
	j.cfg.Content = oneFile(shared)
	c := &manifest.Container{Name: "web", WorkingDir: "/app/work", Mounts: []manifest.Mount{
		{Kind: manifest.MountContent, Target: "/app", Dir: true},
		{Kind: manifest.MountTmpfs, Target: "/app-other"},
		{Kind: manifest.MountBind, Target: "/app/conf/local", Source: filepath.Join(shared, "index.html")},
		{Kind: manifest.MountData, Target: "/app/data", Source: "data", ReadOnly: true},
		{Kind: manifest.MountTmpfs, Target: "/app/data/tmp"},
	}}
	for range 2 { // a restart prepares the mounts again
		mounts, err := j.resolveMounts(t.Context(), c, runtime.Image{Config: runtime.ImageConfig{Volumes: []string{"/app/cache"}}})
		if err != nil {
			t.Fatal(err)
		}
		for dir, want := range map[string]string{
			mounts[0].Source:            "cache/ conf/ conf/local data/ index.html work/",
			j.volumeDir(c, c.Mounts[3]): "tmp/",
			shared:                      "index.html",
		} {
			if got := listTree(t, dir); got != want {
				t.Errorf("%s has %q, want %q", dir, got, want)
			}
		}
	}
	if err := j.removeFiles(t.Context()); err != nil || listTree(t, j.ContentRoot()) != "" {
		t.Errorf("the private copy outlives the task: %v", err)
	}
	c.Mounts[1].Target = "/app/index.html"
	if _, err := j.resolveMounts(t.Context(), c, runtime.Image{}); err == nil || !strings.Contains(err.Error(), "conflicts") {
		t.Errorf("a directory over a file: %v", err)
	}
}

func TestSeedIsCopiedOnceAndFirst(t *testing.T) {
	j := mounter(t, manifest.Service{})
	j.cfg.Content = oneFile(contentTree(t, "app.ini", "empty/.gitkeep"))
	c := &manifest.Container{Name: "web", Mounts: []manifest.Mount{
		{Kind: manifest.MountData, Target: "/cache", Source: "config/cache"},
		{Kind: manifest.MountContent, Target: "/config", Source: "config", Dir: true, Seed: true},
	}}
	for range 2 {
		if _, err := j.resolveMounts(t.Context(), c, runtime.Image{}); err != nil {
			t.Fatal(err)
		}
		if got := listTree(t, j.volumeDir(c, c.Mounts[1])); got != "app.ini cache/ empty/" {
			t.Errorf("seeded %q", got)
		}
		j.cfg.Content = nil // an existing copy needs no repository files
	}
}

func TestLargeFilesAreStreamed(t *testing.T) {
	const size = 16 << 20
	j := mounter(t, manifest.Service{})
	file := filepath.Join(contentTree(t, "dump"), "dump")
	if err := os.Truncate(file, size); err != nil {
		t.Fatal(err)
	}
	j.cfg.Content = oneFile(file)
	c := &manifest.Container{Name: "web", Mounts: []manifest.Mount{
		{Kind: manifest.MountContent, Target: "/a", Source: "dump", Seed: true},
		{Kind: manifest.MountContent, Target: "/b", UID: strconv.Itoa(os.Getuid()), GID: strconv.Itoa(os.Getgid())},
	}}
	var before, after goruntime.MemStats
	goruntime.ReadMemStats(&before)
	mounts, err := j.resolveMounts(t.Context(), c, runtime.Image{})
	goruntime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || allocated > size/4 {
		t.Fatalf("allocated %d bytes: %v", allocated, err)
	}
	for _, m := range mounts[:2] {
		if info, err := os.Stat(m.Source); err != nil || info.Size() != size || !strings.HasPrefix(m.Source, j.cfg.DataRoot) {
			t.Errorf("%s is not a whole copy on the data disk: %v", m.Source, err)
		}
	}
}

func TestCIFSServerComesFromTheDevice(t *testing.T) {
	for _, test := range []struct{ kind, device, opts, want string }{
		{"cifs", "//nas/share", "rw", "rw,addr=nas"},
		{"smb3", `\\nas\share`, "rw", "rw,addr=nas"},
		{"cifs", "//[::1]/share", "rw", "rw,addr=::1"},
		{"cifs", "//nas/share", "addr=other", "addr=other"},
		{"cifs", "//nas/share", "ip=192.0.2.1", "ip=192.0.2.1"},
		{"ext4", "//dev/sda", "rw", "rw"},
	} {
		if got := strings.Join(withServer(test.kind, test.device, []string{test.opts}), ","); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

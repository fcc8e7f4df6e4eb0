package taskrun

import (
	"context"
	"errors"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// mounter is a job whose directories are those of the test.
func mounter(t *testing.T, spec manifest.Service) *Job {
	dir := t.TempDir()
	j := &Job{Host: &Host{cfg: Config{DataRoot: filepath.Join(dir, "data"), RunDir: filepath.Join(dir, "run"), Domain: "svc.internal"}}}
	j.Task = converge.Assignment{Spec: spec}
	j.Task.ID, j.Task.Stack, j.Task.Service, j.Task.Slot = "shop/web.1.1", "shop", "web", 1
	j.Task.Addrs = map[string]string{"shop_default": "10.5.0.9"}
	j.Nets = map[string]network.Network{"shop_default": {ID: "shop_default", Subnet: netip.MustParsePrefix("10.5.0.0/24"), Gateway: netip.MustParseAddr("10.5.0.1")}}
	return j
}

// A container may leave a setuid program in its volume: no other user of the host gets there, nor to configs and secrets.
func TestOnlyRootGetsIntoTheDirectoriesOfContainers(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts a tmpfs")
	}
	w := mounter(t, manifest.Service{}).Host
	w.cfg.LogDir = filepath.Join(t.TempDir(), "logs")
	dirs := []string{w.cfg.DataRoot, w.cfg.LogDir, w.secretsDir(), filepath.Join(w.cfg.RunDir, "tasks")}
	if err := os.MkdirAll(w.cfg.DataRoot, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(w.secretsDir(), unix.MNT_DETACH) })
	if err := w.PrepareDirs(); err != nil {
		t.Fatal(err)
	}
	for _, dir := range dirs {
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: %v, %v", dir, info.Mode(), err)
		}
	}
}

func attached(s manifest.Service) manifest.Service {
	s.Networks = []manifest.Attachment{{Network: "shop_default"}}
	return s
}

func TestResolverOfATask(t *testing.T) {
	host, err := os.ReadFile("/etc/resolv.conf")
	if err != nil {
		t.Skip("needs the host's resolv.conf: ", err)
	}
	has := func(text, line string) bool { return slices.Contains(strings.Split(text, "\n"), line) }

	own := mounter(t, attached(manifest.Service{DNS: manifest.DNS{Servers: []string{"9.9.9.9"}, Search: []string{".", "example.com"}}})).resolvConf()
	if want := "nameserver 10.5.0.1\nsearch svc.internal example.com\noptions ndots:1 timeout:5 attempts:2\n"; own != want {
		t.Errorf("on a network of ours: got\n%swant\n%s", own, want)
	}
	short := mounter(t, attached(manifest.Service{})).resolvConf()
	if want := "search " + strings.Join(append([]string{"svc.internal"}, searchDomains(string(host))...), " "); !has(short, want) {
		t.Errorf("without words of its own: got\n%swant %s", short, want)
	}
	if got := searchDomains("domain old\nnameserver 192.0.2.1\nsearch lan home.arpa .\n"); !slices.Equal(got, []string{"lan", "home.arpa"}) {
		t.Errorf("a resolv.conf searches %q", got)
	}
	// extra_hosts says nothing of the resolver: the host's stays.
	plain := mounter(t, manifest.Service{NetworkMode: "host", ExtraHosts: []string{"db=10.0.0.1"}}).resolvConf()
	for line := range strings.Lines(string(host)) {
		if strings.HasPrefix(line, "nameserver") && !has(plain, strings.TrimSpace(line)) {
			t.Errorf("on the host's network the host's %q is missing in\n%s", line, plain)
		}
	}
	said := mounter(t, manifest.Service{NetworkMode: "host", DNS: manifest.DNS{Servers: []string{"192.0.2.53"}, Options: []string{"ndots:3"}}}).resolvConf()
	if strings.Count(said, "nameserver ") != 1 || !has(said, "nameserver 192.0.2.53") || !has(said, "options ndots:3") {
		t.Errorf("the service's own words do not replace the host's:\n%s", said)
	}
}

func TestHostsOfATask(t *testing.T) {
	host, err := os.ReadFile("/etc/hosts")
	if err != nil {
		t.Skip("needs the host's hosts: ", err)
	}
	if got := mounter(t, manifest.Service{NetworkMode: "host"}).hostsFile(); got != string(host) {
		t.Errorf("on the host's network: got\n%swant\n%s", got, host)
	}
	got := mounter(t, attached(manifest.Service{Hostname: "box", Domainname: "example.com", ExtraHosts: []string{"db=10.0.0.1", "node=host-gateway"}})).hostsFile()
	for _, line := range []string{"10.5.0.9\tbox.example.com box", "10.0.0.1\tdb", "10.5.0.1\tnode"} {
		if !strings.Contains(got, line+"\n") {
			t.Errorf("%q is missing in\n%s", line, got)
		}
	}
}

func TestMountsOfATask(t *testing.T) {
	j := mounter(t, manifest.Service{})
	source := t.TempDir()
	tests := []struct {
		name string
		m    manifest.Mount
		want string
	}{
		{"writable", manifest.Mount{}, "rbind rw"},
		{"read-only", manifest.Mount{ReadOnly: true, Propagation: "rslave"}, "rbind ro rslave"},
		{"without what is mounted below", manifest.Mount{ReadOnly: true, Recursive: "disabled"}, "bind ro"},
		{"what is mounted below stays writable", manifest.Mount{ReadOnly: true, Recursive: "writable"}, "rbind ro"},
		{"read-only with what is mounted below", manifest.Mount{ReadOnly: true, Recursive: "readonly"}, "rbind ro rro"},
	}
	for _, test := range tests {
		test.m.Kind, test.m.Source, test.m.Target = manifest.MountBind, source, "/x"
		h, err := j.resolveMount(t.Context(), &manifest.Container{}, test.m)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(h.Options, " "); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
		if want := test.m.ReadOnly && test.m.Recursive == ""; h.ReadOnlyBelow != want {
			t.Errorf("%s: read-only below where the machine can: %v, want %v", test.name, h.ReadOnlyBelow, want)
		}
	}
	for _, m := range []struct{ mount, want string }{{"", "nosuid nodev noexec"}, {"uid=5", "nosuid nodev noexec uid=5"}} {
		if got := strings.Join(tmpfsMount(manifest.Mount{Options: m.mount}).Options, " "); got != m.want {
			t.Errorf("tmpfs with %q: got %q, want %q: without mode=, the directory of the image says which", m.mount, got, m.want)
		}
	}
}

// Data and seeds of a stack with a data root of its own are both in there.
func TestTheDataRootOfAStack(t *testing.T) {
	j := mounter(t, manifest.Service{})
	j.Stack.DataRoot = filepath.Join(t.TempDir(), "srv")
	h, err := j.resolveMount(t.Context(), &manifest.Container{}, manifest.Mount{Kind: manifest.MountData, Source: "db", Target: "/db"})
	if err != nil || h.Source != filepath.Join(j.Stack.DataRoot, "db") {
		t.Errorf("data: %v %v", h, err)
	}
	src := filepath.Join(t.TempDir(), "seed.txt")
	if err := os.WriteFile(src, []byte("seed"), 0o600); err != nil {
		t.Fatal(err)
	}
	j.cfg.Content = oneFile(src)
	h, err = j.resolveMount(t.Context(), &manifest.Container{}, manifest.Mount{Kind: manifest.MountContent, Source: "seed.txt", Target: "/seed", Seed: true})
	if err != nil || h.Source != filepath.Join(j.Stack.DataRoot, "seed.txt") {
		t.Errorf("seed: %v %v", h, err)
	}
}

// A container can write a link into what it mounts, and the next commit can mount that link: it must not lead to more than policy saw.
func TestLinksInMounts(t *testing.T) {
	engine, err := policy.New(t.Context(), policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	j := mounter(t, manifest.Service{})
	j.Stack.Name = "shop"
	j.cfg.Behind = func(s *manifest.Stack, written, real string, readOnly bool) error {
		return engine.Behind(t.Context(), s, written, real, readOnly)
	}
	host, own, disk := t.TempDir(), filepath.Join(j.cfg.DataRoot, "data", "shop"), t.TempDir()
	for _, dir := range []string{host, filepath.Join(own, "db")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		for name, to := range map[string]string{"root": "/", "etc": "/etc", "disk": disk} {
			if err := os.Symlink(to, filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := os.Symlink("db", filepath.Join(own, "old")); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"none", "None", "bind", "nfs", "tmpfs"} { // with o: bind, the kernel takes them all for the same
		j.Stack.Volumes = append(j.Stack.Volumes, manifest.Volume{Name: kind, Options: map[string]string{"type": kind, "o": "rw,bind", "device": host + "/etc"}})
	}
	j.cfg.Content = oneFile(filepath.Join(host, "file"))
	bind := func(path string) manifest.Mount { return manifest.Mount{Kind: manifest.MountBind, Source: host + path} }
	data := func(path string) manifest.Mount { return manifest.Mount{Kind: manifest.MountData, Source: path} }
	for _, test := range []struct {
		m    manifest.Mount
		want string // "" = refused
	}{
		{bind("/root"), ""},
		{bind("/etc/new-by-test"), ""},
		{bind("/disk"), disk},
		{bind("/disk/new"), disk + "/new"},
		{manifest.Mount{Kind: manifest.MountVolume, Source: "none"}, ""},
		{manifest.Mount{Kind: manifest.MountVolume, Source: "None"}, ""},
		{manifest.Mount{Kind: manifest.MountVolume, Source: "bind"}, ""},
		{manifest.Mount{Kind: manifest.MountVolume, Source: "nfs"}, ""},
		{manifest.Mount{Kind: manifest.MountVolume, Source: "tmpfs"}, ""},
		{data("db/root"), ""},
		{data("db/etc/new-by-test"), ""},
		{data("db/disk"), disk},
		{data("old"), own + "/db"},
		{data("new"), own + "/new"},
		{data("../other"), ""},
		{manifest.Mount{Kind: manifest.MountContent, Seed: true, Source: "db/etc/new-by-test"}, ""},
		{manifest.Mount{Kind: manifest.MountContent, Seed: true, Source: "../../../new-by-test"}, ""},
	} {
		test.m.Target = "/x"
		h, err := j.resolveMount(t.Context(), &manifest.Container{}, test.m)
		var told *reasonError
		switch {
		case test.want == "" && (!errors.As(err, &told) || told.id != catalog.VolumeLink):
			t.Errorf("%s %s: got %v, %v; want it refused", test.m.Kind, test.m.Source, h.Source, err)
		case test.want != "" && (err != nil || h.Source != test.want):
			t.Errorf("%s %s: got %s, %v; want %s", test.m.Kind, test.m.Source, h.Source, err, test.want)
		}
		if err != nil {
			t.Log(err)
		}
	}
	if _, err := os.Lstat("/etc/new-by-test"); err == nil {
		t.Error("a directory was made behind a link that is refused")
	}
}

// A share may let its users read what it does not let root: root can mount it all the same.
func TestOpenRealWhereNothingMayBeRead(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o711), os.Chmod(dir, 0)); err != nil {
		t.Fatal(err)
	}
	goruntime.LockOSThread()
	defer goruntime.UnlockOSThread()
	_ = unix.Setfsuid(65534) // as a file server sees root; this tells no error
	f, err := runtime.OpenReal(dir)
	_ = unix.Setfsuid(os.Geteuid())
	if err != nil {
		t.Fatal(err)
	}
	f.Close()
}

// Files whose targets differ only by what stands between names, and those of two containers of a task, are each their own.
func TestFilesOfATaskAreApart(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it gives files away")
	}
	j := mounter(t, manifest.Service{})
	j.cfg.OpenSecret = func(s state.Secret) ([]byte, error) { return []byte(s.Name), nil }
	j.Secret = func(s manifest.SecretUse) (state.Secret, bool) { return state.Secret{Name: s.Secret}, true }
	src, want := t.TempDir(), map[string]string{}
	for _, c := range []string{"web", "side"} {
		for _, target := range []string{"/a/b", "/a_b", "/a%2Fb"} {
			text := c + " " + target
			file := filepath.Join(src, url.PathEscape(text))
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			j.cfg.Content = oneFile(file)
			config, err := j.resolveMount(t.Context(), &manifest.Container{Name: c}, manifest.Mount{Kind: manifest.MountContent, Target: target, Mode: 0o440})
			if err != nil {
				t.Fatal(err)
			}
			secret, err := j.secretMount(&manifest.Container{Name: c}, manifest.SecretUse{Secret: text, Target: target})
			if err != nil {
				t.Fatal(err)
			}
			want["config "+config.Source], want["secret "+secret.Source] = text, text
		}
	}
	for name, text := range want {
		_, file, _ := strings.Cut(name, " ")
		if b, err := os.ReadFile(file); string(b) != text {
			t.Errorf("%s has %q, %v; want %q", name, b, err, text)
		}
	}
	if len(want) != 12 {
		t.Errorf("%d files for 12 mounts", len(want))
	}
}

// A seed has all that the repository has there, and a link that a container puts in its way leads it nowhere.
func TestSeedStaysInItsPlace(t *testing.T) {
	src, dst, outside := t.TempDir(), t.TempDir(), t.TempDir()
	for _, err := range []error{os.Mkdir(filepath.Join(src, "sub"), 0o755), os.WriteFile(filepath.Join(src, "sub", "run"), []byte("x"), 0o755), os.Symlink("sub/run", filepath.Join(src, "link"))} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := seed(src, filepath.Join(dst, "new", "app"), -1, -1); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(filepath.Join(dst, "new", "app", "link")); err != nil || info.Mode().Perm()&0o111 == 0 {
		t.Errorf("the copy: %v %v", info, err)
	}
	if err := os.Symlink(outside, filepath.Join(dst, "way")); err != nil {
		t.Fatal(err)
	}
	if err := seed(src, filepath.Join(dst, "way", "app"), -1, -1); err == nil {
		t.Error("a link was followed")
	}
	if left, _ := os.ReadDir(outside); len(left) > 0 {
		t.Errorf("%v was written behind the link", left)
	}
}

// oneFile is the content of a repository with one file.
type oneFile string

func (f oneFile) Materialise(context.Context, string, bool, bool) (string, error) {
	return string(f), nil
}

func TestAFileServerIsGivenByAddress(t *testing.T) {
	got, err := resolveServerOption(t.Context(), []string{"rw", "addr=localhost", "nfsvers=4"})
	if err != nil {
		t.Fatal(err)
	}
	addr, err := netip.ParseAddr(strings.TrimPrefix(got[1], "addr="))
	if err != nil || !addr.IsLoopback() || got[0] != "rw" || got[2] != "nfsvers=4" {
		t.Errorf("got %q", got)
	}
}

// Policy lets some files of the host be read and not written.
func TestVolumeThatIsAReadOnlyBind(t *testing.T) {
	j := mounter(t, manifest.Service{})
	dir := t.TempDir()
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	judged := false
	j.cfg.Behind = func(_ *manifest.Stack, _, _ string, readOnly bool) error {
		judged = readOnly
		return nil
	}
	j.Stack.Volumes = []manifest.Volume{{Name: "release", Options: map[string]string{"type": "none", "o": "bind,ro", "device": link}}}
	h, err := j.resolveMount(t.Context(), &manifest.Container{}, manifest.Mount{Kind: manifest.MountVolume, Source: "release", Target: "/release"})
	if err != nil || h.Source != dir || !slices.Equal(h.Options, []string{"rbind", "ro"}) || !judged {
		t.Errorf("binds %+v, judged as read-only: %v, %v", h, judged, err)
	}
}

// Each volume that is a directory here is filled from the image while it is empty, unless the file says otherwise, or that it is only read.
func TestVolumesThatAreFilled(t *testing.T) {
	j := mounter(t, manifest.Service{})
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, options := range map[string]string{"bind": "bind", "fixed": "bind,ro", "file": "bind"} {
		device := t.TempDir()
		if name == "file" {
			device = file
		}
		j.Stack.Volumes = append(j.Stack.Volumes, manifest.Volume{Name: name, Options: map[string]string{"type": "none", "o": options, "device": device}})
	}
	for _, test := range []struct {
		m    manifest.Mount
		want bool
	}{
		{manifest.Mount{Source: "own"}, true},
		{manifest.Mount{Source: "bind"}, true},
		{manifest.Mount{Source: "bind", NoCopy: true}, false},
		{manifest.Mount{Source: "bind", ReadOnly: true}, false},
		{manifest.Mount{Source: "bind", Subpath: "sub"}, false},
		{manifest.Mount{Source: "fixed"}, false},
		{manifest.Mount{Source: "file"}, false},
	} {
		test.m.Kind, test.m.Target = manifest.MountVolume, "/x"
		if h, err := j.resolveMount(t.Context(), &manifest.Container{}, test.m); err != nil || h.CopyUp != test.want {
			t.Errorf("%+v: filled %v, want %v (%v)", test.m, h.CopyUp, test.want, err)
		}
	}
}

// Services that share a volume by subpaths have each their own directory, whether the volume is ours or a directory of the host. Links lead them nowhere else, and nothing is made
// where they only read.
func TestSubpathsOfAVolume(t *testing.T) {
	j := mounter(t, manifest.Service{})
	nas, outside := t.TempDir(), t.TempDir()
	j.Stack.Volumes = []manifest.Volume{{Name: "nas", Options: map[string]string{"type": "none", "o": "bind", "device": nas}}}
	for _, test := range []struct{ volume, dir string }{{"nas", nas}, {"own", filepath.Join(j.cfg.DataRoot, "volumes", "own")}} {
		at := func(subpath string, readOnly bool) (runtime.HostMount, error) {
			return j.resolveMount(t.Context(), &manifest.Container{}, manifest.Mount{Kind: manifest.MountVolume, Source: test.volume, Target: "/x", Subpath: subpath, ReadOnly: readOnly})
		}
		h, err := at("app/data", false)
		if info, missing := os.Stat(h.Source); err != nil || h.Source != filepath.Join(test.dir, "app", "data") || !h.Real || missing != nil || !info.IsDir() {
			t.Errorf("%s: binds %+v, %v, %v", test.volume, h, err, missing)
		}
		for name, to := range map[string]string{"out": outside, "in": filepath.Join(test.dir, "app")} {
			if err := os.Symlink(to, filepath.Join(test.dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		if h, err := at("in/data", true); err != nil || h.Source != filepath.Join(test.dir, "app", "data") {
			t.Errorf("%s: by a link in the volume: %s, %v", test.volume, h.Source, err)
		}
		var told *reasonError
		if h, err := at("out/new", false); !errors.As(err, &told) || told.id != catalog.VolumeLink {
			t.Errorf("%s: by a link out of the volume: %s, %v", test.volume, h.Source, err)
		}
	}
	var told *reasonError
	_, err := j.resolveMount(t.Context(), &manifest.Container{}, manifest.Mount{Kind: manifest.MountVolume, Source: "nas", Target: "/x", Subpath: "new", ReadOnly: true})
	if !errors.As(err, &told) || told.id != catalog.VolumeMissing {
		t.Errorf("a subpath that is not there, only read: %v", err)
	}
	for _, dir := range []string{filepath.Join(outside, "new"), filepath.Join(nas, "new")} {
		if _, err := os.Lstat(dir); err == nil {
			t.Errorf("%s was made", dir)
		}
	}
}

// A volume with a type of its own is for the host to mount; the container binds it as writable as its mount says.
func TestVolumeOfAFileServer(t *testing.T) {
	j := mounter(t, manifest.Service{})
	j.Stack.Volumes = []manifest.Volume{{Name: "films", Options: map[string]string{"type": "nfs", "device": ":/films", "o": "addr=localhost,nfsvers=4,rw"}}}
	h, err := j.resolveMount(t.Context(), &manifest.Container{}, manifest.Mount{Kind: manifest.MountVolume, Source: "films", Target: "/films", Subpath: "new", ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	from := h.From
	if from == nil || from.Type != "nfs" || from.Device != ":/films" || len(from.Options) != 3 || from.Options[0] == "addr=localhost" {
		t.Errorf("mounts %+v", from)
	}
	if h.Type != "bind" || h.Source != "new" || !slices.Equal(h.Options, []string{"rbind", "ro"}) {
		t.Errorf("binds %+v", h)
	}
}

package worker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var errNoSpace = syscall.ENOSPC

// prepareDirs makes the node's directories. Secrets get a tmpfs of their own, so that no value ever reaches a disk, whatever RunDir is on.
//
// Only root gets into those of the containers: another user of the host could run a program there that a container made setuid, or read what is meant for a
// container. Those who run in a container need no way through them, only what is mounted.
func (w *Worker) prepareDirs() error {
	err := os.MkdirAll(w.cfg.RunDir, 0o711) // people reach the API's socket in it
	for _, dir := range []string{w.cfg.DataRoot, w.cfg.LogDir, w.secretsDir(), filepath.Join(w.cfg.RunDir, "tasks")} {
		if err == nil {
			err = os.MkdirAll(dir, 0o700)
		}
		if err == nil {
			err = os.Chmod(dir, 0o700) // it may have been there
		}
	}
	if err != nil {
		return fmt.Errorf("prepare the node's directories: %w", err)
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(w.secretsDir(), &fs); err == nil && fs.Type == unix.TMPFS_MAGIC {
		return nil
	}
	if err := unix.Mount("gitops-secrets", w.secretsDir(), "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=0700,size=64m"); err != nil {
		return fmt.Errorf("mount a tmpfs for secrets: %w", err)
	}
	return nil
}

func (w *Worker) secretsDir() string { return filepath.Join(w.cfg.RunDir, "secrets") }

func (j *job) secretDir() string { return filepath.Join(j.secretsDir(), fileName(j.task.ID)) }
func (j *job) taskDir() string   { return filepath.Join(j.cfg.RunDir, "tasks", fileName(j.task.ID)) }

// mounts resolves everything that a container mounts to places on this node, making what has to be made. They are in the order of their targets, so that
// a mount below another one comes after it.
func (j *job) mounts(ctx context.Context, c *manifest.Container, img Image) ([]HostMount, error) {
	out, err := j.etc(c.ReadOnly)
	if err != nil {
		return nil, fmt.Errorf("write /etc files: %w", err)
	}
	// Seeds come first: a data path below one would create its directory, and it would count as seeded.
	for _, m := range c.Mounts {
		if m.Kind == manifest.MountContent && m.Seed {
			if err := j.ensureSeeded(ctx, c, img, m); err != nil {
				return nil, fmt.Errorf("mount %s: %w", m.Target, err)
			}
		}
	}
	taken := map[string]bool{}
	for _, m := range c.Mounts {
		taken[m.Target] = true
		h, err := j.mount(ctx, c, m)
		if err != nil {
			return nil, fmt.Errorf("mount %s: %w", m.Target, err)
		}
		out = append(out, h)
	}
	shared, err := j.sharedMounts(ctx, c, taken)
	if err != nil {
		return nil, err
	}
	out = append(out, shared...)
	for _, target := range volumePaths(img) {
		if taken[target] {
			continue
		}
		m := manifest.Mount{Kind: manifest.MountAnonymous, Target: target}
		h, err := j.mount(ctx, c, m)
		if err != nil {
			return nil, fmt.Errorf("mount the image's volume %s: %w", target, err)
		}
		j.found = append(j.found, state.Volume{Name: reconcile.VolumeName(j.task.Stack, c.Name, j.task.Slot, m), Kind: m.Kind, Stack: j.task.Stack,
			Service: j.task.Service, Slot: j.task.Slot, Node: j.cfg.Node, Own: true})
		out = append(out, h)
	}
	for _, s := range c.Secrets {
		if s.HoldsValues() {
			continue
		}
		h, err := j.secretMount(c, s)
		if err != nil {
			return nil, fmt.Errorf("secret %s: %w", s.Secret, err)
		}
		out = append(out, h)
	}
	slices.SortStableFunc(out, func(a, b HostMount) int { return strings.Compare(a.Target, b.Target) })
	return out, j.createMountPoints(c, cmp.Or(c.WorkingDir, img.Config.WorkingDir), out)
}

func access(readOnly bool) string {
	if readOnly {
		return "ro"
	}
	return "rw"
}

func (j *job) mount(ctx context.Context, c *manifest.Container, m manifest.Mount) (HostMount, error) {
	h := HostMount{Type: "bind", Target: m.Target, Options: []string{"rbind", access(m.ReadOnly)}, ReadOnlyBelow: m.ReadOnly && m.Recursive == ""}
	switch m.Recursive {
	case "disabled":
		h.Options[0] = "bind"
	case "readonly":
		h.Options = append(h.Options, "rro") // beside ro: a runtime that does not know it passes it over
	}
	if m.Propagation != "" {
		h.Options = append(h.Options, m.Propagation)
	}
	switch m.Kind {
	case manifest.MountTmpfs:
		return tmpfs(m), nil
	case manifest.MountDockerAPI:
		return j.dockerSocket(ctx, m)
	case manifest.MountVolume:
		return j.volume(ctx, c, m, h)
	case manifest.MountAnonymous:
		h.Source = j.volumeDir(c, m)
		h.CopyUp = !m.NoCopy
		return h, os.MkdirAll(h.Source, 0o755)
	case manifest.MountData:
		var err error
		if h.Source, err = j.dataDir(c, m); err != nil {
			return h, err
		}
		h.Real = true
		if info, err := os.Stat(h.Source); err == nil && info.Mode().IsRegular() {
			return h, nil // a file that was adopted from Docker
		}
		return h, os.MkdirAll(h.Source, 0o755)
	case manifest.MountBind:
		var err error
		if h.Source, err = j.behind(m.Source, m.ReadOnly); err != nil {
			return h, err
		}
		h.Real = true
		_, err = os.Stat(h.Source)
		if errors.Is(err, os.ErrNotExist) {
			if m.MustExist {
				return h, &toldError{ReasonVolume, true, fmt.Errorf(
					"host path %s does not exist on this node; create it, or use the short volume syntax, which creates it",
					m.Source)}
			}
			err = os.MkdirAll(h.Source, 0o755)
		}
		return h, err
	case manifest.MountContent:
		return j.content(ctx, c, m, h)
	}
	return h, fmt.Errorf("unknown kind of mount %q", m.Kind)
}

// volumeDir is where this node keeps what a container mounts of its own or its stack's.
func (j *job) volumeDir(c *manifest.Container, m manifest.Mount) string {
	name := reconcile.VolumeName(j.task.Stack, c.Name, j.task.Slot, m)
	return volume.Dir(j.cfg.DataRoot, j.stack.DataRoot, state.Volume{Kind: m.Kind, Name: name, Stack: j.task.Stack})
}

// dataDir is where data and seeds of the stack are, behind all links. In its own directory a stack may have any; those that lead out of it are judged.
func (j *job) dataDir(c *manifest.Container, m manifest.Mount) (string, error) {
	if !filepath.IsLocal(m.Source) {
		return "", &toldError{ReasonLink, true, fmt.Errorf(
			"path %s is outside the stack's data directory; use a path inside it", m.Source)}
	}
	dir := j.volumeDir(c, m)
	if j.stack.DataRoot != "" {
		return j.behind(dir, m.ReadOnly) // it was judged as a path of the host
	}
	own, err := follow(volume.Dir(j.cfg.DataRoot, "", state.Volume{Kind: m.Kind, Name: j.task.Stack}))
	if err != nil {
		return "", err
	}
	real, err := follow(dir)
	if err != nil || real == own || strings.HasPrefix(real, own+"/") {
		return real, err
	}
	return real, j.judge("", dir, real, m.ReadOnly)
}

// behind is where a path of the host is, behind all links. Policy judged the path as it is written, and a container can write a link into any directory that it mounts: the
// next commit would have the whole host by it.
func (j *job) behind(path string, readOnly bool) (string, error) {
	real, err := follow(path)
	if err != nil || real == filepath.Clean(path) {
		return real, err
	}
	return real, j.judge(path, path, real, readOnly)
}

func (j *job) judge(reviewed, path, real string, readOnly bool) error {
	if j.cfg.Behind == nil {
		return nil
	}
	if err := j.cfg.Behind(&j.stack, reviewed, real, readOnly); err != nil {
		return &toldError{ReasonLink, true, fmt.Errorf(
			"%s is a symbolic link to %s, which policy denies: %w Remove the link, or mount %s directly",
			path, real, err, real)}
	}
	return nil
}

// follow is where a path leads by all links in it. The end of it need not be there.
func follow(path string) (string, error) {
	real, err := filepath.EvalSymlinks(path)
	if !errors.Is(err, os.ErrNotExist) || filepath.Dir(path) == path {
		return real, err
	}
	dir, err := follow(filepath.Dir(path))
	return filepath.Join(dir, filepath.Base(path)), err
}

func tmpfs(m manifest.Mount) HostMount {
	h := HostMount{Type: "tmpfs", Source: "tmpfs", Target: m.Target, Options: []string{"nosuid", "nodev", "noexec"}}
	if m.ReadOnly {
		h.Options = append(h.Options, "ro")
	}
	if m.Mode != 0 { // else that of the image's directory, or 1777 where it has none: runc sees to that
		h.Options = append(h.Options, fmt.Sprintf("mode=%o", m.Mode))
	}
	if m.Size > 0 {
		h.Options = append(h.Options, fmt.Sprintf("size=%d", int64(m.Size)))
	}
	if m.Options != "" {
		h.Options = append(h.Options, strings.Split(m.Options, ",")...)
	}
	return h
}

// volume resolves a named volume: a directory of ours, or what its driver options name.
func (j *job) volume(ctx context.Context, c *manifest.Container, m manifest.Mount, h HostMount) (HostMount, error) {
	at := slices.IndexFunc(j.stack.Volumes, func(v manifest.Volume) bool { return v.Name == m.Source })
	var v manifest.Volume
	if at >= 0 {
		v = j.stack.Volumes[at]
	}
	opts := strings.Split(v.Options["o"], ",")
	switch kind := v.Options["type"]; {
	case v.Bind():
		if slices.Contains(opts, "ro") && !m.ReadOnly { // policy judged the volume as one that is only read
			m.ReadOnly, h.Options[1], h.ReadOnlyBelow = true, "ro", true
		}
		var err error
		if h.Source, err = j.behind(v.Options["device"], m.ReadOnly); err != nil {
			return h, err
		}
		h.Real = true
		info, err := os.Stat(h.Source)
		if err != nil {
			return h, &toldError{ReasonVolume, true, fmt.Errorf(
				"volume %s: device: %w; create the directory on this node", v.Name, err)}
		}
		h.CopyUp = !m.NoCopy && m.Subpath == "" && !m.ReadOnly && info.IsDir()
		if m.Subpath != "" {
			h.Source, err = below(h.Source, m, !m.ReadOnly) // policy may let it be read only
		}
		return h, err
	case kind == "tmpfs":
		h = HostMount{Type: "tmpfs", Source: "tmpfs", Target: m.Target, Options: append([]string{access(m.ReadOnly)}, nonEmpty(opts)...)}
	case kind != "" && kind != "none": // never filled from the image: file servers seldom let root give files away
		beginCall(ctx, ReasonPreparing, "looking up the server of volume %s", v.Name)
		opts, err := resolved(ctx, withServer(kind, v.Options["device"], nonEmpty(opts)))
		if err != nil {
			return h, fmt.Errorf("volume %s: %w", v.Name, err)
		}
		h.From, h.Source = &FileSystem{Type: kind, Device: v.Options["device"], Options: opts}, m.Subpath
	default:
		if !volume.ValidName(m.Source) { // the log's words are not the last line of defence for the host's files
			return h, &toldError{ReasonVolume, true, fmt.Errorf(
				"volume %q: invalid name; use a name that is not a path", m.Source)}
		}
		h.Source = j.volumeDir(c, m)
		if _, err := os.Stat(h.Source); v.External && errors.Is(err, os.ErrNotExist) {
			return h, &toldError{ReasonVolume, true, fmt.Errorf(
				"external volume %s does not exist on this node; create it with `mkdir -p %s`, or remove `external: true`",
				v.Name, h.Source)}
		}
		if err := volume.Make(j.cfg.DataRoot, m.Source); err != nil {
			return h, err
		}
		h.CopyUp = !m.NoCopy && m.Subpath == ""
		if m.Subpath != "" {
			var err error
			h.Source, err = below(h.Source, m, true)
			h.Real = true
			return h, err
		}
	}
	return h, nil
}

// below is where a subpath of the volume at dir is, behind all links: they may lead anywhere in the volume. What is not there is made, if it may be.
func below(dir string, m manifest.Mount, create bool) (string, error) {
	own, err := follow(dir)
	if err != nil {
		return "", err
	}
	real, err := follow(filepath.Join(own, m.Subpath))
	if err != nil {
		return "", err
	}
	rel, err := filepath.Rel(own, real)
	if err != nil || !filepath.IsLocal(rel) {
		return "", &toldError{ReasonLink, true, fmt.Errorf(
			"subpath %s resolves outside volume %s; remove the symbolic link", m.Subpath, m.Source)}
	}
	if _, err := os.Stat(real); !errors.Is(err, fs.ErrNotExist) {
		return real, err
	}
	if !create {
		return "", &toldError{ReasonVolume, true, fmt.Errorf(
			"subpath %s does not exist in read-only volume %s; create the directory %s on this node",
			m.Subpath, m.Source, real)}
	}
	root, err := openRoot(own)
	if err == nil {
		defer root.Close()
		err = root.MkdirAll(rel, 0o755)
	}
	if err != nil {
		return "", fmt.Errorf("subpath %s: %w", m.Subpath, err)
	}
	return real, nil
}

// openRoot opens a directory whose path has no link in it, as OpenReal does.
func openRoot(dir string) (*os.Root, error) {
	held, err := OpenReal(dir)
	if err != nil {
		return nil, err
	}
	defer held.Close()
	return os.OpenRoot(fmt.Sprintf("/proc/self/fd/%d", held.Fd()))
}

// resolveTime bounds the look-up of a file server's name.
const resolveTime = 5 * time.Second

// resolved replaces the name of a file server by its address: the kernel, which is given the options, knows no names.
func resolved(ctx context.Context, opts []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTime)
	defer cancel()
	for i, o := range opts {
		name, ok := strings.CutPrefix(o, "addr=")
		if !ok {
			continue
		}
		addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
		if err != nil {
			return nil, fmt.Errorf("resolve the file server: %w", err)
		}
		opts[i] = "addr=" + addrs[0].Unmap().String()
	}
	return opts, nil
}

// withServer adds the host of a CIFS device such as //nas/share as addr=, unless the options name one.
func withServer(kind, device string, opts []string) []string {
	hasAddress := slices.ContainsFunc(opts, func(o string) bool {
		return strings.HasPrefix(o, "addr=") || strings.HasPrefix(o, "ip=")
	})
	share, isUNC := strings.CutPrefix(strings.ReplaceAll(device, `\`, "/"), "//")
	isCIFS := kind == "cifs" || kind == "smb3"
	if !isCIFS || !isUNC || hasAddress {
		return opts
	}
	host, _, _ := strings.Cut(share, "/")
	return append(opts, "addr="+strings.Trim(host, "[]"))
}

// describeDevices names the file systems that creating a container mounts, for its progress message.
func describeDevices(mounts []HostMount) string {
	var text string
	for _, m := range mounts {
		if m.From != nil {
			text += fmt.Sprintf(", mounting %s volume at %s", m.From.Type, m.Target)
		}
	}
	return text
}

func nonEmpty(list []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == "" })
}

// OpenReal opens what is at a path that has no link in it. Where it has one all the same, a container put it there since the path was judged.
func OpenReal(path string) (*os.File, error) {
	how := unix.OpenHow{Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &how) // not by O_PATH, which leaves an automount as it is
	// A file server may let its users read what it does not let root.
	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EACCES) {
		how.Flags = unix.O_PATH | unix.O_CLOEXEC
		fd, err = unix.Openat2(unix.AT_FDCWD, path, &how)
	}
	if errors.Is(err, unix.ELOOP) {
		return nil, fmt.Errorf("%s: path was replaced by a symbolic link after validation", path)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

func writeOwned(path string, data io.Reader, uid, gid string, mode uint32) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o400)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, data)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	id := func(s string) (int, error) {
		if s == "" {
			return 0, nil
		}
		return strconv.Atoi(s)
	}
	u, err := id(uid)
	if err != nil {
		return fmt.Errorf("uid %q is not a number", uid)
	}
	g, err := id(gid)
	if err != nil {
		return fmt.Errorf("gid %q is not a number", gid)
	}
	if mode == 0 {
		mode = 0o444
	}
	if err := os.Chown(path, u, g); err != nil {
		return err
	}
	return os.Chmod(path, os.FileMode(mode&0o777))
}

// secretMount opens a secret into the node's tmpfs.
func (j *job) secretMount(c *manifest.Container, s manifest.SecretUse) (HostMount, error) {
	sec, ok := j.secret(s)
	if !ok {
		return HostMount{}, fmt.Errorf("value is not set; run `gitopsctl secret set %s`", s.Secret)
	}
	value, err := j.cfg.OpenSecret(sec)
	if err != nil {
		return HostMount{}, err
	}
	defer clear(value)
	path := filepath.Join(j.secretDir(), c.Name, url.PathEscape(s.Target))
	if err := writeOwned(path, bytes.NewReader(value), s.UID, s.GID, s.Mode); err != nil {
		return HostMount{}, err
	}
	return HostMount{Type: "bind", Source: path, Target: s.Target, Options: []string{"rbind", "ro"}}, nil
}

// netSysctls are those that belong to the network namespace; the others are the runtime's.
func netSysctls(all map[string]string) map[string]string {
	out := map[string]string{}
	for k, v := range all {
		if strings.HasPrefix(k, "net.") {
			out[k] = v
		}
	}
	return out
}

// parseNetwork reads a network's place on this node; ok is false when it has none.
func parseNetwork(id, subnet, gateway string, internal bool) (network.Network, bool) {
	p, err := netip.ParsePrefix(subnet)
	if err != nil {
		return network.Network{}, false
	}
	n := network.Network{ID: id, Subnet: p.Masked(), Internal: internal, Gateway: p.Masked().Addr().Next()}
	if g, err := netip.ParseAddr(gateway); err == nil {
		n.Gateway = g
	}
	return n, true
}

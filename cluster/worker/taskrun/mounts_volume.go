package taskrun

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// resolveVolume resolves a named volume to its directory, or to what its driver options name.
func (j *Job) resolveVolume(
	ctx context.Context, c *manifest.Container, m manifest.Mount, h runtime.HostMount,
) (runtime.HostMount, error) {
	at := slices.IndexFunc(j.Stack.Volumes, func(v manifest.Volume) bool { return v.Name == m.Source })
	var v manifest.Volume
	if at >= 0 {
		v = j.Stack.Volumes[at]
	}
	opts := strings.Split(v.Options["o"], ",")
	switch kind := v.Options["type"]; {
	case v.IsPlugin():
		var err error
		if h.Source, err = j.mountPluginVolume(ctx, v); err != nil {
			return h, &reasonError{catalog.VolumeMissing, false, err}
		}
		// Never filled from the image: a remote listing that wrongly looks empty must not cause writes.
		if m.Subpath != "" {
			h.Source, err = resolveSubpath(h.Source, m, !m.ReadOnly)
			h.Real = true
		}
		return h, err
	case v.Bind():
		if slices.Contains(opts, "ro") && !m.ReadOnly { // policy evaluated the volume as read-only
			m.ReadOnly, h.Options[1], h.ReadOnlyBelow = true, "ro", true
		}
		var err error
		if h.Source, err = j.ResolveHostPath(v.Options["device"], m.ReadOnly); err != nil {
			return h, err
		}
		h.Real = true
		info, err := os.Stat(h.Source)
		if err != nil {
			return h, &reasonError{catalog.VolumeMissing, true, fmt.Errorf(
				"volume %s: device: %w; create the directory on this node", v.Name, err)}
		}
		h.CopyUp = !m.NoCopy && m.Subpath == "" && !m.ReadOnly && info.IsDir()
		if m.Subpath != "" {
			h.Source, err = resolveSubpath(h.Source, m, !m.ReadOnly) // policy may allow only reading
		}
		return h, err
	case kind == "tmpfs":
		h = runtime.HostMount{
			Type: "tmpfs", Source: "tmpfs", Target: m.Target,
			Options: append([]string{accessOption(m.ReadOnly)}, nonEmpty(opts)...),
		}
	// Never filled from the image, because file servers seldom let root change owners.
	case kind != "" && kind != "none":
		runtime.BeginCall(ctx, catalog.TaskPreparing, "looking up the server of volume %s", v.Name)
		var err error
		h.From, err = FileSystemOf(ctx, v)
		h.Source = m.Subpath
		return h, err
	default:
		// The host's files must not depend on the validation of the log's content alone.
		if !volume.ValidName(m.Source) {
			return h, &reasonError{catalog.VolumeMissing, true, fmt.Errorf(
				"volume %q: invalid name; use a name that is not a path", m.Source)}
		}
		h.Source = j.volumeDir(c, m)
		if _, err := os.Stat(h.Source); v.External && errors.Is(err, os.ErrNotExist) {
			otherFix := ", or remove `external: true`"
			if c.ScratchVolumes { // not Compose, which alone has that key
				otherFix = ""
			}
			return h, &reasonError{catalog.VolumeMissing, true, fmt.Errorf(
				"external volume %s does not exist on this node; create it with `mkdir -p %s`%s",
				v.Name, manifest.ShellWord(h.Source), otherFix)}
		}
		if err := volume.Make(j.cfg.DataRoot, m.Source); err != nil {
			return h, err
		}
		h.CopyUp, h.Real = !m.NoCopy && m.Subpath == "", m.Subpath != ""
		var err error
		h.Source, err = j.openVolume(h.Source, m)
		return h, err
	}
	return h, nil
}

// FileSystemOf returns what to mount for a volume with a type of its own.
func FileSystemOf(ctx context.Context, v manifest.Volume) (*runtime.FileSystem, error) {
	kind, device := v.Options["type"], v.Options["device"]
	opts, err := resolveServerOption(ctx, withServer(kind, device, nonEmpty(strings.Split(v.Options["o"], ","))))
	if err != nil {
		return nil, fmt.Errorf("volume %s: %w", v.Name, err)
	}
	return &runtime.FileSystem{Type: kind, Device: device, Options: opts}, nil
}

// resolveTimeout limits the lookup of a file server's name.
const resolveTimeout = 5 * time.Second

// resolveServerOption replaces the name of a file server with its address, because the kernel cannot resolve names.
func resolveServerOption(ctx context.Context, opts []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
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
func describeDevices(mounts []runtime.HostMount) string {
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

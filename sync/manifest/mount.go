package manifest

import (
	"path"
	"slices"
	"strings"
)

// Volume is a named volume.
type Volume struct {
	Name     string            `json:"name"` // real name: stack_key, or the value of `name:`
	Key      string            `json:"key"`
	External bool              `json:"external,omitzero"`
	Driver   string            `json:"driver,omitempty"` // "", local or, since format 6, a plugin
	Options  map[string]string `json:"options,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`
}

// Local reports whether the volume's data is on only one node. An NFS volume is not local, because every node reaches
// it.
func (v Volume) Local() bool {
	switch v.Options["type"] {
	case "nfs", "nfs4", "cifs", "smb3":
		return v.Bind() || v.IsPlugin()
	}
	return true
}

// Bind reports whether the volume is a host path. With the bind option, the kernel ignores the type.
func (v Volume) Bind() bool {
	return !v.IsPlugin() && slices.ContainsFunc(strings.Split(strings.ToLower(v.Options["o"]), ","), func(o string) bool {
		o = strings.TrimSpace(o)
		return o == "bind" || o == "rbind"
	})
}

// Own reports whether the volume is a directory created for the stack: it is not external, and no driver option names
// other storage.
func (v Volume) Own() bool { return !v.External && !v.HasDevice() }

// HasDevice reports whether a plugin or the driver options provide the storage, instead of a directory of gitopsd.
func (v Volume) HasDevice() bool { return v.IsPlugin() || v.Options["type"] != "" }

// IsPlugin reports whether a Docker volume plugin provides the volume. Name then begins with the driver and a dot, so
// that it never stands for the data of a local volume.
func (v Volume) IsPlugin() bool { return v.Driver != "" && v.Driver != "local" }

// PluginName returns the name by which the plugin knows the volume.
func (v Volume) PluginName() string { return strings.TrimPrefix(v.Name, v.Driver+".") }

// MountKind is the type of a mount's source.
type MountKind string

// The kinds of mounts.
const (
	MountVolume    MountKind = "volume"    // a named volume
	MountAnonymous MountKind = "anonymous" // a separate volume for each slot, kept with the slot
	MountBind      MountKind = "bind"      // an absolute path of the host
	MountData      MountKind = "data"      // a relative path that is not in the commit; below the data root
	MountContent   MountKind = "content"   // a file or directory of the commit
	MountTmpfs     MountKind = "tmpfs"
	// MountScratch is a directory that the containers of a task share by Source, and that ends with the task. It is in
	// memory if it has a Size. Format 6.
	MountScratch MountKind = "scratch"
)

// Mount is a mount in a container's file system.
type Mount struct {
	Kind   MountKind `json:"kind"`
	Target string    `json:"target"` // absolute, clean
	// Source is the real name of a volume, the host path of a bind, the path of data below the stack's data root, or
	// the path of content relative to the stack's directory. An anonymous volume that has one is the slot's volume
	// SERVICE/NAME, wherever it is mounted (format 6).
	Source   string `json:"source,omitempty"`
	ReadOnly bool   `json:"readOnly,omitzero"`
	// Slot selects the slot of the service in Source, if an anonymous volume is that of another service.
	Slot int `json:"slot,omitzero" since:"9"`
	// Digest identifies the blob of content as sha256:HEX: a file, or a directory's list of [ListingEntry].
	Digest string `json:"digest,omitempty"`
	Dir    bool   `json:"dir,omitzero"` // content is a directory
	// Seed copies the content once into a writable directory kept like a volume (x-gitops: seed).
	Seed bool `json:"seed,omitzero"`
	// Checkout mounts content from the node's work copy, which the stack's mounts of the same source share.
	// It has no Digest after Git has removed the last file from a written directory.
	Checkout bool `json:"checkout,omitzero" since:"7"`
	// InPlace updates the content in the running container, without a signal (x-gitops: updateInPlace).
	InPlace bool `json:"inPlace,omitzero" since:"9"`

	UID  string `json:"uid,omitempty"` // configs: owner and mode of the file
	GID  string `json:"gid,omitempty"`
	Mode uint32 `json:"mode,omitzero"` // content: permission bits for a config; tmpfs, new volume: of its root

	Relabel     string `json:"relabel,omitempty"`     // for SELinux: z (shared) or Z (private); format 6
	NoCopy      bool   `json:"noCopy,omitzero"`       // volume: do not fill it from the image
	Subpath     string `json:"subpath,omitempty"`     // of a volume
	Propagation string `json:"propagation,omitempty"` // bind
	MustExist   bool   `json:"mustExist,omitzero"`    // bind in long syntax: a missing host path is an error
	// CreatesFile makes a missing host path an empty file, if its directory exists.
	CreatesFile bool `json:"createsFile,omitzero" since:"7"`
	// Recursive controls the submounts of a bind. By default they are included, and read-only with the bind if the node
	// supports that. "disabled" excludes them, "writable" leaves them writable, and "readonly" fails the start if they
	// cannot be made read-only.
	Recursive string `json:"recursive,omitempty"`
	Size      Bytes  `json:"size,omitzero"`     // tmpfs
	Options   string `json:"options,omitempty"` // tmpfs: further mount options
	Shared    bool   `json:"shared,omitzero"`   // x-gitops: storage: shared; not local data
}

// AllMounts returns the declared and the nested mounts of a container. The caller must not modify them.
func (c *Container) AllMounts() []Mount {
	if len(c.Nested) == 0 {
		return c.Mounts
	}
	return slices.Concat(c.Mounts, c.Nested)
}

// HostPathAt returns the host path that a bind mount shows at a path of the container, or "".
func (c *Container) HostPathAt(target string) string {
	var innermost Mount
	for _, m := range c.Mounts {
		if IsWithin(target, m.Target) && len(m.Target) > len(innermost.Target) {
			innermost = m
		}
	}
	if innermost.Kind != MountBind {
		return ""
	}
	return path.Join(innermost.Source, strings.TrimPrefix(target, innermost.Target))
}

// RuleDataSplit is the rule of a warning that several stacks mount one relative path, and each gets its own data.
const RuleDataSplit = "data-split"

// RuleDataUnseen is the rule of a warning that a mounted directory does not show data that is below it in a checkout.
const RuleDataUnseen = "data-unseen"

// Local reports whether the mount holds local data, which ties a slot to its node. For a named volume, [Volume.Local]
// must hold too.
func (m Mount) Local() bool {
	if m.Shared {
		return false
	}
	switch m.Kind {
	case MountVolume, MountAnonymous, MountData:
		return true
	case MountContent:
		return m.Seed
	case MountBind:
		if m.ReadOnly {
			return false
		}
		for _, root := range []string{"/proc", "/sys", "/dev"} {
			if IsWithin(m.Source, root) {
				return false
			}
		}
		return !isSocketPath(m.Source)
	}
	return false
}

// IsLocalData reports whether a mount holds local data, considering the declaration of its volume.
func (s *Stack) IsLocalData(m Mount) bool {
	return m.Local() && (m.Kind != MountVolume ||
		slices.ContainsFunc(s.Volumes, func(v Volume) bool { return v.Name == m.Source && v.Local() }))
}

// ListingEntry is one file of a content directory.
type ListingEntry struct {
	Path   string `json:"path"`             // relative, slash-separated
	Digest string `json:"digest,omitempty"` // of the file's bytes
	Exec   bool   `json:"exec,omitzero"`
	Link   string `json:"link,omitempty"` // symbolic link inside the directory
	Size   int64  `json:"size,omitzero"`
}

// IsWithin reports whether a path is the clean directory dir, or is below it. All absolute paths are within "/", and all
// relative ones within ".".
func IsWithin(name, dir string) bool {
	name = path.Clean(name)
	if dir == "." {
		return !path.IsAbs(name)
	}
	rest, hasPrefix := strings.CutPrefix(name, strings.TrimSuffix(dir, "/"))
	return hasPrefix && (rest == "" || rest[0] == '/')
}

// isSocketPath reports whether a host path is named like a socket.
func isSocketPath(p string) bool {
	return strings.HasSuffix(p, ".sock") || strings.HasSuffix(p, ".socket")
}

// IsShared reports whether what a container mounts there propagates to the host.
func (m Mount) IsShared() bool { return m.Propagation == "shared" || m.Propagation == "rshared" }

package kubernetes

import (
	"cmp"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	openMode = 0o777 // of a new emptyDir or claim, as with the local provisioners of Kubernetes
	// defaultScratchMemory limits an emptyDir in memory that has no sizeLimit. Its use counts toward the memory limit.
	defaultScratchMemory = 1 << 30
)

var objectName = regexp.MustCompile(`^[a-z0-9][-a-z0-9.]*$`)

// volume is a volume of a pod: a mount without a target, or else a set of files.
type volume struct {
	mount manifest.Mount
	files map[string]file // by relative path
}

// file is one file of a ConfigMap, Secret, downward API or projected volume.
type file struct {
	data *dataObject
	key  string
	mode uint32
}

func (c *converter) readVolume(w *workload, n node) volume {
	switch {
	case n.get("persistentVolumeClaim").exists():
		m := c.findClaim(w, n.get("persistentVolumeClaim.claimName"))
		m.ReadOnly = n.get("persistentVolumeClaim.readOnly").isTrue() || m.ReadOnly
		return volume{mount: m}
	case n.get("hostPath").exists(), n.get("nfs").exists():
		return volume{mount: c.readStorage(n, w.Name+"-"+n.get("name").str())}
	case n.get("ephemeral").exists():
		n.get("ephemeral").whole()
	case n.get("projected").exists():
		files, mode := map[string]file{}, n.get("projected.defaultMode")
		for _, source := range n.get("projected.sources").items() {
			if token := source.get("serviceAccountToken").whole(); token.exists() {
				token.add(manifest.Error, RuleAPI, "%s; remove it", usesAPI)
			}
			c.addFiles(w, source, mode, files)
		}
		return volume{files: files}
	case n.get("configMap").exists(), n.get("secret").exists(), n.get("downwardAPI").exists():
		files := map[string]file{}
		c.addFiles(w, n, node{obj: n.obj}, files)
		return volume{files: files}
	}
	m := manifest.Mount{Kind: manifest.MountScratch, Source: n.get("name").str(), NoCopy: true, Mode: openMode}
	limit := n.get("emptyDir.sizeLimit")
	if size := limit.quantity(1); n.get("emptyDir.medium").oneOf("", "Memory") == "Memory" {
		m.Size = manifest.Bytes(cmp.Or(size, defaultScratchMemory))
	} else if size > 0 {
		limit.notice("has no effect on disk")
	}
	return volume{mount: m}
}

// addFiles adds the files of a volume, or of one source of a projected volume.
func (c *converter) addFiles(w *workload, n, defaultMode node, files map[string]file) {
	const maxMode = 0o777
	kind, source := "ConfigMap", n.get("configMap")
	name := source.get("name")
	if secret := n.get("secret"); secret.exists() {
		kind, source, name = "Secret", secret, secret.get("secretName")
		if !name.exists() {
			name = secret.get("name")
		}
	}
	downward := n.get("downwardAPI")
	if downward.exists() {
		source = downward
	}
	mode := source.get("defaultMode").number(defaultMode.number(0o644, maxMode), maxMode)
	items := source.get("items").items()
	if len(items) == 0 && name.exists() {
		d := c.findData(kind, source, name, "")
		for key := range d.values {
			files[key] = file{d, key, uint32(mode)}
		}
	}
	source.get("optional").isTrue() // read, even if the source has no name
	for _, item := range items {
		f := file{key: item.as("VolumeItem").get("key").str(), mode: uint32(item.get("mode").number(mode, maxMode))}
		if downward.exists() {
			f.data = &dataObject{values: map[string]string{"": w.podField(item.get("fieldRef"))}}
		} else {
			f.data = c.findData(kind, source, name, f.key)
		}
		to := path.Clean(item.get("path").str())
		switch value, ok := f.data.values[f.key]; {
		case !fs.ValidPath(to) || to == ".":
			item.get("path").refuse("must be a relative path without ..")
		case downward.exists() && manifest.HasFields(value):
			item.refuse("differs between pods, so it is available only as a variable; move it to env")
		case ok:
			files[to] = f
		}
	}
}

// readStorage converts the hostPath, local or nfs of a volume or a PersistentVolume.
func (c *converter) readStorage(n node, name string) manifest.Mount {
	if nfs := n.get("nfs"); nfs.exists() {
		options := append([]string{"addr=" + nfs.get("server").str()}, n.get("mountOptions").strings()...)
		if !slices.ContainsFunc(options, func(o string) bool { return strings.Contains(o, "vers=") }) {
			options = append(options, "nfsvers=4") // the kernel does not negotiate, unlike mount.nfs
		}
		m := c.declareVolume(n, name, manifest.Volume{Options: map[string]string{
			"type": "nfs", "o": strings.Join(options, ","), "device": ":" + nfs.get("path").str(),
		}})
		m.ReadOnly = nfs.get("readOnly").isTrue()
		return m
	}
	source := n.get("hostPath.path")
	if !source.exists() {
		source = n.get("local.path")
	}
	if !path.IsAbs(source.str()) {
		n.refuse("needs hostPath, local or nfs with an absolute path; other storage is not supported")
	}
	kind := n.get("hostPath.type").oneOf("", "DirectoryOrCreate", "Directory", "File", "Socket", "CharDevice", "BlockDevice",
		"FileOrCreate")
	return manifest.Mount{
		Kind: manifest.MountBind, Source: path.Clean(source.str()), CreatesFile: kind == "FileOrCreate",
		MustExist: kind != "" && kind != "DirectoryOrCreate",
	}
}

// declareVolume adds a named volume to the stack. Stacks of one namespace agree on its name.
func (c *converter) declareVolume(at node, key string, v manifest.Volume) manifest.Mount {
	v.Key, v.Name = key, at.obj.namespace+"_"+key
	isOtherShare := func(o manifest.Volume) bool {
		return o.Name == v.Name && o.Options != nil && v.Options != nil && !maps.Equal(o.Options, v.Options)
	}
	if slices.ContainsFunc(c.out.Volumes, isOtherShare) { // the same claim in two namespaces
		v.Key += "-" + manifest.Hash(v.Options)[:6]
		v.Name = at.obj.namespace + "_" + v.Key
	}
	if !slices.ContainsFunc(c.out.Volumes, func(o manifest.Volume) bool { return o.Name == v.Name }) {
		c.out.Volumes, c.out.Origins["volumes."+key] = append(c.out.Volumes, v), at.pos()
	}
	return manifest.Mount{Kind: manifest.MountVolume, Source: v.Name, NoCopy: true, Mode: openMode}
}

// mountVolume converts one of a container's volumeMounts.
func (c *converter) mountVolume(w *workload, k *manifest.Container, n node) {
	v, ok := w.volumes[n.get("name").str()]
	target, isReadOnly := path.Join("/", n.get("mountPath").str()), n.get("readOnly").isTrue()
	subpath := cmp.Or(n.get("subPath").str(), expand(n.get("subPathExpr").str(), func(name string) (string, bool) {
		value, ok := k.Env[name]
		return value, ok
	}))
	subpath = strings.TrimSuffix(path.Clean(subpath), "/")
	propagation := n.get("mountPropagation").oneOf("None", "HostToContainer", "Bidirectional")
	c.out.Origins[k.Name+".mounts["+target+"]"] = n.pos()
	m := v.mount
	switch {
	case !ok:
		n.get("name").refuse("is %q, which is not among the pod's volumes", n.get("name").str())
	case !fs.ValidPath(subpath) || manifest.HasFields(subpath):
		n.refuse("needs a subPath that is relative, has no .., and is the same for all pods")
	case v.files != nil:
		c.mountFiles(w, k, v.files, target, subpath, n)
	default:
		m.Target, m.ReadOnly = target, m.ReadOnly || isReadOnly
		if m.Kind == manifest.MountBind {
			m.Source = path.Join(m.Source, subpath)
			m.Propagation = map[string]string{"HostToContainer": "rslave", "Bidirectional": "rshared"}[propagation]
		} else if subpath != "." {
			m.Subpath = subpath
		}
		k.Mounts = append(k.Mounts, m)
	}
}

// mountFiles mounts a directory of files, or one of them. A file that is secret, or that needs another mode than a
// directory's files can have, is mounted over an empty one.
func (c *converter) mountFiles(w *workload, k *manifest.Container, files map[string]file, target, subpath string, at node) {
	if f, isFile := files[subpath]; isFile {
		c.mountFile(w, k, f, target, at)
		return
	}
	entries := []manifest.ListingEntry{}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		rel, isBelow := strings.CutPrefix(name, subpath+"/")
		if !isBelow && subpath != "." {
			continue
		}
		f, data := files[name], ""
		if c.isSecret(f) || f.mode&0o044 != 0o044 {
			c.mountFile(w, k, f, path.Join(target, rel), at)
		} else {
			data = f.data.values[f.key]
		}
		entries = append(entries, manifest.ListingEntry{
			Path: rel, Digest: c.addBlob([]byte(data), at), Exec: f.mode&0o111 != 0, Size: int64(len(data)),
		})
	}
	k.Mounts = append(k.Mounts, manifest.Mount{
		Kind: manifest.MountContent, Target: target, ReadOnly: true, Dir: true, Digest: c.addBlob(manifest.Canonical(entries), at),
	})
}

func (c *converter) isSecret(f file) bool {
	value := f.data.values[f.key]
	return f.data.kind == "Secret" || len(manifest.Placeholders(value)) > 0 || c.hasGenerated(value) ||
		sops.HasCiphertext([]byte(value))
}

func (c *converter) mountFile(w *workload, k *manifest.Container, f file, target string, at node) {
	group := ""
	if w.FSGroup != nil {
		group, f.mode = strconv.FormatUint(uint64(*w.FSGroup), 10), f.mode|0o440
	}
	if c.isSecret(f) {
		use := manifest.SecretUse{Secret: c.declareSecret(f.data, f.key), Target: target, GID: group, Mode: f.mode}
		k.Secrets = append(k.Secrets, use)
		return
	}
	k.Mounts = append(k.Mounts, manifest.Mount{
		Kind: manifest.MountContent, Target: target, ReadOnly: true, GID: group, Mode: f.mode,
		Digest: c.addBlob([]byte(f.data.values[f.key]), at),
	})
}

func (c *converter) addBlob(data []byte, at node) string {
	digest := checkout.Digest(data)
	if _, isKnown := c.blobs[digest]; !isKnown && c.report.Charge(diag.Weight{Bytes: len(data)}, at.pos()) {
		c.blobs[digest] = manifest.BlobRef{Data: append([]byte{}, data...), Size: int64(len(data))}
	}
	return digest
}

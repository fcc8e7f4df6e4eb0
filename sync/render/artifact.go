package render

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RuleArtifact is the rule of an artifact that cannot be used.
const RuleArtifact = "artifact"

// Limits of one stack's artifacts, which the leader keeps in memory.
const (
	maxArtifactBytes  = 256 << 20
	maxArtifactMounts = 100 // entries at the top of one archive
	maxPins           = 50
)

var (
	checksumPattern = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)
	otherChecksum   = regexp.MustCompile(`^(md5:[0-9a-f]{32}|sha1:[0-9a-f]{40}|sha512:[0-9a-f]{128})?$`)
)

// artifactPins are the digests that the artifacts without a SHA-256 checksum had at their first download.
type artifactPins struct {
	before, after map[string]string          // by download
	memory        map[string]json.RawMessage // the stack's secret [manifest.RememberedName]
}

func (r *resources) MountArtifact(a extension.Artifact, pos manifest.Pos) []manifest.Mount {
	got, err := r.fetchArtifact(a, pos)
	var mounts []manifest.Mount
	if err == nil {
		mounts, err = r.mountDownload(a, got)
	}
	if err != nil {
		r.Report.Errorf(RuleArtifact, pos, "artifact %s: %v", manifest.MaskText(a.URL), err)
	}
	return mounts
}

func (r *resources) fetchArtifact(a extension.Artifact, pos manifest.Pos) (got Download, err error) {
	remote := Remote{Kind: RemoteArtifact, URL: a.URL, Name: a.Archive}
	switch u, err := url.Parse(a.URL); {
	case err != nil || !strings.HasPrefix(u.Scheme, "http") || len(manifest.Placeholders(a.URL)) > 0:
		return got, errors.New("only an HTTPS URL without sealed values is supported; commit other files to the repository")
	case !path.IsAbs(a.Target):
		return got, errors.New("target must be an absolute path")
	case r.artifactBytes > maxArtifactBytes:
		return got, fmt.Errorf("the stack has more than %s of artifacts; split it, or use an image", manifest.Bytes(maxArtifactBytes))
	case a.IsGit && a.Checksum != "":
		return got, errors.New("a repository has no checksum; set ref to a commit instead")
	case a.IsGit:
		remote.Kind, remote.Name, remote.Version = RemoteGitArtifact, cmp.Or(a.Directory, "."), a.Ref
	case checksumPattern.MatchString(a.Checksum):
		remote.Digest = a.Checksum
		return r.Fetch(r.ctx, remote)
	case !a.MayPin:
		return got, errors.New("it needs a checksum, as sha256: and the output of sha256sum")
	case !otherChecksum.MatchString(a.Checksum):
		return got, errors.New("its checksum must be md5:, sha1:, sha256: or sha512: and the sum; correct it, or remove it")
	default:
		remote.Version = a.Checksum
	}
	if err := r.recallPins(); err != nil {
		return got, err
	}
	key := manifest.Hash([]any{remote.Kind, remote.URL, remote.Name, remote.Version})[:16]
	remote.Digest = cmp.Or(r.pins.after[key], r.pins.before[key])
	if len(r.pins.after) == maxPins && r.pins.after[key] == "" {
		return got, fmt.Errorf("the stack has more than %d artifacts without a SHA-256 checksum; add theirs", maxPins)
	}
	if got, err = r.Fetch(r.ctx, remote); err != nil {
		return got, err
	}
	r.pins.after[key] = got.Digest
	if a.Checksum == "" && a.Ref != got.Digest {
		fix := "change its URL or set its checksum"
		if a.IsGit {
			fix = "change its ref"
		}
		r.Report.Add(manifest.Notice, RuleArtifact, pos, "", "artifact %s is pinned at its first download, to %s; "+
			"to get other content, %s", manifest.MaskText(a.URL), got.Digest, fix)
	}
	return got, nil
}

func (r *resources) recallPins() error {
	if r.pins.after != nil {
		return nil
	}
	data, err := r.Remembered()
	if err != nil {
		return err
	}
	r.pins.memory = map[string]json.RawMessage{"digests": []byte("{}")}
	if data != nil && (json.Unmarshal(data, &r.pins.memory) != nil ||
		json.Unmarshal(r.pins.memory["digests"], &r.pins.before) != nil) {
		return errors.New("the stack's pinned downloads have an unknown format; upgrade gitopsd")
	}
	r.pins.after = map[string]string{}
	return nil
}

// storePins adds the pins to a stack, if it has any.
func (r *resources) storePins(stack *manifest.Stack) {
	if len(r.pins.after) == 0 {
		return
	}
	name := manifest.RememberedName(stack.Name)
	r.pins.memory["digests"] = manifest.Canonical(r.pins.after)
	stack.Secrets = append(stack.Secrets, manifest.Secret{Name: name, Key: manifest.SealedPrefix + path.Base(name)})
	stack.Secrets = slices.Clone(stack.Secrets)
	slices.SortFunc(stack.Secrets, func(x, y manifest.Secret) int { return strings.Compare(x.Name, y.Name) })
	stack.SecretValues[name] = manifest.Canonical(r.pins.memory)
}

// selectFiles returns the names in a download by their paths below the artifact's directory, which may have wildcards.
func selectFiles(a extension.Artifact, got Download) (map[string]string, error) {
	names, matches := map[string]string{}, map[string]bool{}
	depth := strings.Count(a.Directory, "/") + 1
	for name := range got.Files {
		if a.IsGit || cmp.Or(a.Directory, ".") == "." {
			names[name] = name
		} else if parts := strings.SplitN(name, "/", depth+1); len(parts) > depth {
			if isMatch, _ := path.Match(a.Directory, path.Join(parts[:depth]...)); isMatch {
				names[parts[depth]], matches[path.Join(parts[:depth]...)] = name, true
			}
		}
	}
	if len(matches) > 1 || len(names) == 0 && a.Directory != "" {
		return nil, fmt.Errorf("%.200q must match one directory of the download; correct it", a.Directory)
	}
	return names, nil
}

func (r *resources) addBlob(data []byte) string {
	digest := checkout.Digest(data)
	r.rendering.Blobs[digest] = manifest.BlobRef{Data: append([]byte{}, data...), Size: int64(len(data))}
	r.artifactBytes += len(data)
	return digest
}

// mountDownload makes each entry at the top a mount of its own, so that the target can hold other files too.
func (r *resources) mountDownload(a extension.Artifact, got Download) (mounts []manifest.Mount, _ error) {
	names, err := selectFiles(a, got)
	if err != nil {
		return nil, err
	}
	listings := map[string][]manifest.ListingEntry{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		top, rest, isBelow := strings.Cut(name, "/")
		data, e := got.Files[names[name]], manifest.ListingEntry{Path: rest, Link: got.Links[names[name]]}
		if e.Link == "" {
			e.Digest, e.Exec, e.Size = r.addBlob(data), got.Executable[names[name]], int64(len(data))
		} else if !isBelow || !strings.HasPrefix(path.Join(path.Dir(name), e.Link)+"/", top+"/") ||
			strings.Count(e.Link, "../") > strings.Count(rest, "/") {
			return nil, errors.New("the link " + name + " is not inside one directory of the archive")
		}
		if isBelow {
			listings[top] = append(listings[top], e)
			continue
		}
		u, _ := url.Parse(a.URL) // it was parsed before
		if a.InDirectory {
			top = cmp.Or(top, a.FileName, path.Base(u.Path))
		}
		m := manifest.Mount{Kind: manifest.MountContent, Target: path.Join(a.Target, top), ReadOnly: true, Digest: e.Digest}
		if e.Exec {
			m.Mode = 0o555
		}
		mounts = append(mounts, m)
	}
	for _, top := range slices.Sorted(maps.Keys(listings)) {
		mounts = append(mounts, manifest.Mount{
			Kind: manifest.MountContent, Target: path.Join(a.Target, top), ReadOnly: true, Dir: true,
			Digest: r.addBlob(manifest.Canonical(listings[top])),
		})
	}
	if len(mounts) == 0 || len(mounts) > maxArtifactMounts {
		return nil, errors.New("the archive must have between 1 and 100 entries at its top")
	}
	return mounts, nil
}

// ReadArtifact returns the content of a file that one of a container's artifacts provides at a path.
func (b *Builder) ReadArtifact(k *manifest.Container, target string) ([]byte, bool) {
	blobs := b.in.rendering.Blobs
	for _, m := range k.Mounts {
		if m.Kind == manifest.MountContent && m.Target == target && !m.Dir {
			return blobs[m.Digest].Data, true
		}
		var listing []manifest.ListingEntry
		if rest, isBelow := strings.CutPrefix(target, m.Target+"/"); m.Dir && isBelow && json.Unmarshal(blobs[m.Digest].Data, &listing) == nil {
			if i := slices.IndexFunc(listing, func(e manifest.ListingEntry) bool { return e.Path == rest && e.Link == "" }); i >= 0 {
				return blobs[listing[i].Digest].Data, true
			}
		}
	}
	return nil, false
}

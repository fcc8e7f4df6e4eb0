package render

import (
	"cmp"
	"context"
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
)

// resources implements [extension.Resources] for one rendering.
type resources struct {
	*Input
	ctx           context.Context
	artifactBytes int
}

func (r *resources) Variable(name string) (string, bool) {
	value, ok := r.Variables(r.Values.Stored)[name]
	return value, ok
}

// StoredEnvFile returns the variables of the source and of the stack for an env file, or nil if there is no such set.
func (in *Input) StoredEnvFile(file string) (out map[string]string) {
	for _, dir := range []string{in.Base, in.Plan.Dir} {
		if values, ok := in.Values.StoredFiles[path.Join(dir, file)]; ok {
			if out == nil {
				out = map[string]string{}
			}
			maps.Copy(out, values)
		}
	}
	return out
}

// AssumeStored returns a placeholder for a key that the stored variables of an env file lack, if the caller cannot know
// them: in a survey, which lists the key, and for a file that a client was told to assume.
func (in *Input) AssumeStored(file, key string, pos manifest.Pos) (string, bool) {
	needs, stored := in.Values.Needs, in.StoredEnvFile(file)
	if needs != nil {
		needs.Keys[[2]string{file, key}] = pos
	} else if stored == nil || len(stored) > 0 || !in.Values.SkipDecryption {
		return "", false
	}
	return in.Values.SealVariable("assumed:"+file, manifest.Variable{Name: key}), true
}

// findRead returns the stack's reference to a path. That of Vault's KV store, version 2, may be written without data.
func (r *resources) findRead(name string) (manifest.StoreRead, bool) {
	mount, rest, _ := strings.Cut(name, "/")
	for _, read := range r.storeReads(r.rendering.Found.Name) {
		if read.Path == name || read.Path == mount+"/data/"+rest {
			return read, true
		}
	}
	return manifest.StoreRead{}, false
}

func (r *resources) HasKeys(name string) bool {
	_, ok := r.findRead(name)
	return ok || r.StoredEnvFile(name) != nil
}

func (r *resources) StoredKeys(name string, pos manifest.Pos) map[string]string {
	if read, ok := r.findRead(name); ok {
		keys, isRead := r.storeKeys[read.Origin()]
		if !isRead {
			return nil // applyStores has reported it
		}
		out := map[string]string{}
		for _, v := range keys {
			out[v.Name] = r.Values.SealVariable(read.Origin(), v)
		}
		return out
	}
	out := r.StoredEnvFile(name)
	if out == nil {
		r.Report.Errorf("secret-unknown", pos, "%s is not available; add {store: NAME, path: %[1]s} to the stack's secretStores "+
			"in gitops.yaml, or run `gitopsctl var set --stack %s --env-file %[1]s KEY`", name, r.rendering.Found.Name)
	}
	return out
}

func (r *resources) JSONKeys(name string) (keys []string) {
	read, _ := r.findRead(name)
	for _, v := range r.storeKeys[read.Origin()] {
		if v.JSON {
			keys = append(keys, v.Name)
		}
	}
	return keys
}

var checksumPattern = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)

func (r *resources) MountArtifact(a extension.Artifact, pos manifest.Pos) (mounts []manifest.Mount) {
	fail := func(problem string) []manifest.Mount {
		r.Report.Errorf(RuleArtifact, pos, "artifact %s: %s", a.URL, problem)
		return nil
	}
	u, err := url.Parse(a.URL)
	switch {
	case err != nil || !strings.HasPrefix(u.Scheme, "http") || len(manifest.Placeholders(a.URL)) > 0:
		return fail("only an HTTPS URL without sealed values is supported; commit other files to the repository")
	case !checksumPattern.MatchString(a.Checksum):
		return fail("it needs a checksum, as sha256: and the output of sha256sum")
	case !path.IsAbs(a.Target):
		return fail("target must be an absolute path")
	case r.artifactBytes > maxArtifactBytes:
		return fail("the stack has more than " + manifest.Bytes(maxArtifactBytes).String() + " of artifacts; split it, or use an image")
	}
	got, err := r.Fetch(r.ctx, Remote{Kind: RemoteArtifact, URL: a.URL, Digest: a.Checksum})
	if err != nil {
		return fail(err.Error())
	}
	addBlob := func(data []byte) string {
		digest := checkout.Digest(data)
		r.rendering.Blobs[digest] = manifest.BlobRef{Data: append(data[:0:0], data...), Size: int64(len(data))}
		if r.artifactBytes += len(data); len(data) == 0 {
			r.rendering.Blobs[digest] = manifest.BlobRef{Data: []byte{}}
		}
		return digest
	}
	// Each entry at the top is a mount of its own, so that the target can hold other files too.
	listings := map[string][]manifest.ListingEntry{}
	for _, name := range slices.Sorted(maps.Keys(got.Files)) {
		top, rest, isBelow := strings.Cut(name, "/")
		e := manifest.ListingEntry{Path: rest, Link: got.Links[name]}
		if e.Link == "" {
			e.Digest, e.Exec, e.Size = addBlob(got.Files[name]), got.Executable[name], int64(len(got.Files[name]))
		} else if !isBelow || !strings.HasPrefix(path.Join(path.Dir(name), e.Link)+"/", top+"/") || strings.Count(e.Link, "../") > strings.Count(rest, "/") {
			return fail("the link " + name + " is not inside one directory of the archive")
		}
		if isBelow {
			listings[top] = append(listings[top], e)
			continue
		}
		if a.InDirectory {
			top = cmp.Or(top, path.Base(u.Path))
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
			Digest: addBlob(manifest.Canonical(listings[top])),
		})
	}
	if len(mounts) == 0 || len(mounts) > maxArtifactMounts {
		return fail("the archive must have between 1 and 100 entries at its top")
	}
	return mounts
}

package render

import (
	"context"
	"maps"
	"path"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// resources implements [extension.Resources] for one rendering.
type resources struct {
	*Input
	ctx           context.Context
	artifactBytes int
	pins          artifactPins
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
			"in gitops.yaml, or run `gitopsctl var set --stack %s --env-file %s KEY`",
			name, r.rendering.Found.Name, manifest.ShellWord(name))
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

package compose

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// envFile adds one env_file of a service to env.
func (c *converter) envFile(in types.ServiceConfig, f types.EnvFile, env map[string]string) {
	name, inside := c.Tree.Rel(f.Path)
	if !inside {
		name = path.Clean(filepath.ToSlash(f.Path))
	}
	pos, _ := c.Locate("services", in.Name, "env_file", path.Base(f.Path))
	c.EnvUser, c.Booleans = in.Name, map[string]string{}
	defer func() { c.EnvUser = "" }()
	values := map[string]string{}
	source := stackvalues.EnvSource{
		File: name, Format: f.Format, Required: bool(f.Required) && name != "/dev/null", By: pos,
	}
	list := c.ReadEnv(source, values, func(key string) (string, bool) {
		if v, ok := c.vars.Lookup(key); ok {
			return v, true
		}
		if v := in.Environment[key]; v != nil {
			return *v, true
		}
		v, ok := env[key]
		return v, ok
	})
	for _, a := range list {
		if _, own := in.Environment[a.Name]; !own {
			c.Out.Origins[in.Name+".env."+a.Name] = manifest.Pos{File: name, Line: a.Line}
		}
	}
	if c.Needs != nil {
		_, isStored := c.StoredFiles[name]
		isCommitted := len(list) > 0 && !isStored && !slices.Contains(c.Resolver.Encrypted, name)
		file := stackvalues.EnvFile{File: name, Values: values, IsRaw: f.Format != "", IsCommitted: isCommitted}
		c.Needs.Inputs.EnvFiles[in.Name] = append(c.Needs.Inputs.EnvFiles[in.Name], file)
	}
	maps.Copy(env, values)
	c.former = slices.DeleteFunc(slices.Clone(c.former), func(f manifest.FormerMount) bool {
		name, _, _ := strings.Cut(f.Env, "=")
		_, isReplaced := values[name]
		return f.Container == in.Name && isReplaced
	})
	for _, name := range sortedKeys(c.Booleans) {
		_, isOverridden := in.Environment[name]
		if _, isStored := c.StoredFiles[source.File][name]; !isOverridden && !isStored {
			c.former = append(c.former, manifest.FormerMount{Container: in.Name, Env: name + "=" + c.Booleans[name]})
		}
	}
}

// storedFilesIn returns the env files at or below a repository path whose values the cluster stores. They are never
// written out, because sealed values must not reach an image or a disk.
func (c *converter) storedFilesIn(dir string) []string {
	return slices.DeleteFunc(sortedKeys(c.StoredFiles), func(file string) bool {
		return len(c.StoredFiles[file]) == 0 || !manifest.IsWithin(file, dir)
	})
}

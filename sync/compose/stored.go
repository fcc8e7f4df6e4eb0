package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// outsideValues is the part of a scanner that handles values from outside Git.
type outsideValues struct {
	sealed         sealedValues
	ageKeys        []string
	skipDecryption bool
	plainOf        map[string]string // placeholder by ciphertext

	stored      map[string]string            // for interpolation
	storedFiles map[string]map[string]string // by repository path, or by absolute path
	envDir      string                       // directory of the stack's .env
	envUser     string                       // service whose env_file is being read
	unsetLevel  manifest.Severity
	needs       *needs // nil unless the stack is surveyed
}

// setsOf returns the variable sets that apply to a stack, in order of increasing precedence.
func (l *loading) setsOf(stack string) []manifest.VariableSet {
	if stack == "" {
		return l.sets[""]
	}
	return slices.Concat(l.sets[""], l.sets[stack])
}

// useSets makes stored variables available. base is the source's path.
func (s *scanner) useSets(sets []manifest.VariableSet, base string) {
	s.stored, s.storedFiles = map[string]string{}, map[string]map[string]string{}
	for _, set := range sets {
		file, dir, origin := cmp.Or(set.File, dotenv.DotEnv), s.envDir, "stack:"+set.File
		if set.Stack == "" {
			dir, origin = base, "source:"+set.File
		}
		if !path.IsAbs(file) {
			file = path.Join(dir, file)
		}
		if s.storedFiles[file] == nil {
			s.storedFiles[file] = map[string]string{}
		}
		for _, v := range set.Variables {
			if !v.Plain {
				v.Value = s.sealed.add(origin, v.Name, v.Value)
			}
			if s.storedFiles[file][v.Name] = v.Value; set.File == "" {
				s.stored[v.Name] = v.Value
			}
		}
	}
}

// orMap returns a lookup that falls back to values.
func orMap(lookup dotenv.LookupFn, values map[string]string) dotenv.LookupFn {
	return func(name string) (string, bool) {
		if v, ok := lookup(name); ok {
			return v, true
		}
		v, ok := values[name]
		return v, ok
	}
}

// envSource is an env file that a stack refers to.
type envSource struct {
	file     string // repository path, or absolute
	format   string
	required bool
	by       manifest.Pos
}

// readEnv reads an env file from Git and then adds the variables that are stored for it.
func (s *scanner) readEnv(e envSource, into map[string]string, lookup dotenv.LookupFn) (list []assignment) {
	stored, isStored := s.storedFiles[e.file]
	data, err := []byte(nil), fs.ErrNotExist
	if !path.IsAbs(e.file) {
		data, err = s.tree.read(e.file)
	}
	switch {
	case err == nil:
		list, _ = s.loadEnv(e.file, data, into, e.format, orMap(lookup, stored), e.by)
	case !errors.Is(err, fs.ErrNotExist):
		s.unreadable(e.file, err, e.by)
	case isStored:
	case s.needs != nil:
		s.needs.files[e.file] = s.needs.files[e.file] || e.required
	case e.required:
		rule, flag := "file-missing", ""
		if path.IsAbs(e.file) {
			rule = "path-outside"
		}
		if file := scopeFile(s.envDir, e.file); file != "" {
			flag = " --env-file " + file
		}
		s.add(manifest.Error, rule, e.by, s.envUser, "env_file %s is not in the repository; commit it, "+
			"or store it with `gitopsctl var import --stack %s%s FILE`", e.file, s.stack, flag)
	}
	if isStored && s.charge(weight{values: len(stored)}, e.by) {
		maps.Copy(into, stored)
	}
	return list
}

// scopeFile converts the path of an env file to [manifest.VariableScope.File].
func scopeFile(dir, file string) string {
	if relative, err := filepath.Rel(dir, file); err == nil && !path.IsAbs(file) {
		file = filepath.ToSlash(relative)
	}
	if file == dotenv.DotEnv {
		return ""
	}
	return file
}

// envFile adds one env_file of a service to env.
func (c *converter) envFile(in types.ServiceConfig, f types.EnvFile, env map[string]string) {
	name, inside := c.tree.rel(f.Path)
	if !inside {
		name = path.Clean(filepath.ToSlash(f.Path))
	}
	pos, _ := c.locate("services", in.Name, "env_file", path.Base(f.Path))
	c.envUser = in.Name
	defer func() { c.envUser = "" }()
	values := map[string]string{}
	source := envSource{file: name, format: f.Format, required: bool(f.Required) && name != "/dev/null", by: pos}
	list := c.readEnv(source, values, func(key string) (string, bool) {
		if v, ok := c.vars.lookup(key); ok {
			return v, true
		}
		if v := in.Environment[key]; v != nil {
			return *v, true
		}
		v, ok := env[key]
		return v, ok
	})
	for _, a := range list {
		if _, own := in.Environment[a.name]; !own {
			c.out.Origins[in.Name+".env."+a.name] = manifest.Pos{File: name, Line: a.line}
		}
	}
	maps.Copy(env, values)
}

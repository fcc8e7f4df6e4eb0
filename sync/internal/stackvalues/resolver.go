// Package stackvalues supplies a stack with the values that are not in Git as clear text: stored variables and
// files encrypted with SOPS.
//
// A reader sees only placeholders for sealed values, so no spec or message can contain one. After the conversion,
// [Sealer] moves the values into the stack's secrets. [Taint] masks the secrets that are in clear text.
package stackvalues

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// Resolver reads the env files and stored variables of one stack.
type Resolver struct {
	*diag.Reporter
	Taint          *Taint
	Sealed         Placeholders
	AgeKeys        []string
	SkipDecryption bool
	OmitEncrypted  bool
	placeholderOf  map[string]string // placeholder by ciphertext

	Commit      map[string]string            // GITOPS_COMMIT and its like, which any other definition overrides
	Stored      map[string]string            // for interpolation
	StoredFiles map[string]map[string]string // by repository path, or by absolute path
	Files       map[string]manifest.Variable // the stored files for mounts, by repository path
	EnvFiles    map[string]bool              // the paths that are read for variables, even if they are absent
	EnvDir      string                       // directory of the stack's .env
	EnvUser     string                       // service whose env_file is being read
	Booleans    map[string]string            // the former spelling of that file's unencrypted SOPS booleans
	UnsetLevel  manifest.Severity
	Encrypted   []string                // the SOPS files that were read
	Missing     []manifest.MissingInput // see [manifest.FoundStack]
	// Filled is [manifest.FoundStack.Filled].
	Filled []string
	Needs  *Needs // nil unless the stack is surveyed
}

// NewResolver returns a resolver for the stack in a directory.
func NewResolver(report *diag.Reporter, dir string) *Resolver {
	return &Resolver{
		Reporter: report, Taint: newTaint(), EnvDir: dir, UnsetLevel: manifest.Warn, placeholderOf: map[string]string{},
		EnvFiles: map[string]bool{},
	}
}

// These stored variables describe the host of a stack, and never reach a container; see package compose.
const (
	HostPathsVariable = "GITOPS_HOST_PATHS"
	SubnetsVariable   = "GITOPS_SUBNETS"
)

// UseSets makes stored variables available. base is the source's path.
func (r *Resolver) UseSets(sets []manifest.VariableSet, base string) {
	r.Stored, r.StoredFiles = map[string]string{}, map[string]map[string]string{}
	r.Files = map[string]manifest.Variable{}
	for _, set := range sets {
		if set.Mounted {
			for _, v := range set.Variables {
				r.Files[path.Join(r.EnvDir, set.File)] = v
			}
			continue
		}
		file, dir, origin := cmp.Or(set.File, envfile.DefaultName), r.EnvDir, "stack:"+set.File
		if set.Stack == "" {
			dir, origin = base, "source:"+set.File
		}
		if !path.IsAbs(file) {
			file = path.Join(dir, file)
		}
		if r.StoredFiles[file] == nil {
			r.StoredFiles[file] = map[string]string{}
		}
		for _, v := range set.Variables {
			v.Value = r.SealVariable(origin, v)
			if v.Name != HostPathsVariable && v.Name != SubnetsVariable { // env_file: .env must not pass them on
				r.StoredFiles[file][v.Name] = v.Value
			}
			if set.File == "" {
				r.Stored[v.Name] = v.Value
			}
		}
	}
}

// IsOfCommit reports whether a variable has the value that describes the commit.
func (r *Resolver) IsOfCommit(name, value string) bool { return value != "" && r.Commit[name] == value }

// SealVariable returns the text that stands for a stored variable. A client gets the same one without the value.
func (r *Resolver) SealVariable(origin string, v manifest.Variable) string {
	if v.Plain {
		return v.Value
	}
	return r.Sealed.add(origin, v.Name, v.Value)
}

// EnvSource is an env file that a stack refers to.
type EnvSource struct {
	File     string // repository path, or absolute
	Format   string
	Required bool
	By       manifest.Pos
}

// ReadEnv reads an env file from Git and then adds the variables that are stored for it.
func (r *Resolver) ReadEnv(e EnvSource, into map[string]string, lookup envfile.Lookup) (list []envfile.Assignment) {
	stored, isStored := r.StoredFiles[e.File]
	r.EnvFiles[e.File] = true
	data, err := []byte(nil), fs.ErrNotExist
	if !path.IsAbs(e.File) {
		data, err = r.Tree.Read(e.File)
	}
	if isUnreadable := err != nil && !errors.Is(err, fs.ErrNotExist); isUnreadable {
		if target := r.Tree.IgnoredTarget(e.File); target != "" { // the link is as absent as that file
			r.EnvFiles[target] = true
			err = fs.ErrNotExist
		}
	}
	switch {
	case err == nil:
		list, _ = r.LoadEnv(e.File, data, into, e.Format, envfile.WithFallback(lookup, stored), e.By)
	case !errors.Is(err, fs.ErrNotExist):
		r.Unreadable(e.File, err, e.By)
	case isStored:
	case r.Needs != nil:
		r.Needs.Files[e.File] = r.Needs.Files[e.File] || e.Required
	case e.Required:
		rule, flag := "file-missing", ""
		if path.IsAbs(e.File) {
			rule = "path-outside"
		}
		if file := ScopeFile(r.EnvDir, e.File); file != "" {
			flag = " --env-file " + manifest.ShellWord(file)
		}
		r.Add(manifest.Error, rule, e.By, r.EnvUser, "env_file %s is not in the repository; commit it, "+
			"or store it with `gitopsctl var import .` in the checkout or `gitopsctl var import --stack %s%s FILE`", e.File, r.Stack, flag)
	}
	if isStored && r.Charge(diag.Weight{Values: len(stored)}, e.By) {
		maps.Copy(into, stored)
	}
	return list
}

// LoadEnv parses an env file that the stack names at by, and counts it toward the stack's size.
func (r *Resolver) LoadEnv(
	file string, data []byte, into map[string]string, format string, lookup envfile.Lookup, by manifest.Pos,
) ([]envfile.Assignment, bool) {
	r.EnvFiles[file] = true
	data = plain.Text(data)
	if sops.HasCiphertext(data) {
		return r.loadEncryptedEnv(file, data, into, lookup)
	}
	missed := map[string]bool{}
	var list []envfile.Assignment
	work, f := envfile.CheckSize(data)
	if f == nil {
		if !r.Charge(diag.Weight{Bytes: envfile.ByteCost * (len(data) + work)}, by) {
			return nil, false
		}
		if format == envfile.RawFormat {
			list, f = envfile.ParseRaw(data, into, lookup)
		} else {
			f = envfile.Parse(file, data, into, format, envfile.RecordMisses(envfile.WithFallback(lookup, into), missed))
			list = envfile.Assignments(data)
		}
	}
	if f != nil {
		for name := range missed {
			r.Needs.Require(name)
		}
		r.Errorf(f.Rule, manifest.Pos{File: file, Line: f.Line}, "%s", f.Message)
		return nil, false
	}
	size := 0
	for _, value := range into {
		size += len(value)
	}
	r.Taint.addEnvFile(list)
	r.reportUnset(file, list, missed)
	return list, r.Charge(diag.Weight{Values: len(into), Bytes: size}, by)
}

// reportUnset reports the references of an env file that became empty.
func (r *Resolver) reportUnset(file string, list []envfile.Assignment, missed map[string]bool) {
	vars := variables.New(nil)
	for _, a := range list {
		for _, name := range a.Required {
			if missed[name] {
				variables.Record(vars.Unset, name, variables.Reference{Pos: manifest.Pos{File: file, Line: a.Line}})
				r.Lack(manifest.InputVariable, name)
			}
		}
	}
	r.Problems = append(r.Problems, r.VariableProblems(vars)...)
}

// maxMissing limits the missing inputs of a stack, and maxMissingName each name, because they are stored.
const (
	maxMissing     = 100
	maxMissingName = 200
)

// Lack records an input that an enabled service would start without.
func (r *Resolver) Lack(kind manifest.InputKind, name string) {
	input := manifest.MissingInput{Kind: kind, Name: fmt.Sprintf("%.*s", maxMissingName, name)}
	if len(r.Missing) < maxMissing && !slices.Contains(r.Missing, input) {
		r.Missing = append(r.Missing, input)
	}
}

// VariableProblems reports the variables without a value.
func (r *Resolver) VariableProblems(vars *variables.Set) []manifest.Problem {
	r.Needs.addMissing(vars)
	return vars.Problems(r.Stack, r.UnsetLevel)
}

// ScopeFile converts the path of an env file to [manifest.VariableScope.File].
func ScopeFile(dir, file string) string {
	if relative, err := filepath.Rel(dir, file); err == nil && !path.IsAbs(file) {
		file = filepath.ToSlash(relative)
	}
	if file == envfile.DefaultName {
		return ""
	}
	return file
}

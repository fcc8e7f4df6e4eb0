package stackvalues

import (
	"maps"

	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Needs collects what a stack needs from outside Git during a survey. It is nil otherwise.
type Needs struct {
	Fields       map[string]string   // by variable, a field that cannot be sealed and uses it
	derived      map[string][]string // by variable of a project's env file, those that it refers to
	Missing      map[string]variables.Reference
	Required     map[string]bool            // further variables that are needed by name, and are not set
	Keys         map[[2]string]manifest.Pos // absent keys of Secrets and ConfigMaps, by env file and name
	Files        map[string]bool            // absent env files, and whether they are required
	ProjectFiles map[string]bool            // env files used for interpolation
	Values       map[string]string          // for interpolation
	SecretFiles  map[string]string
	Inputs       Inputs

	Mounts     []MountedPath
	EnvFiles   []string // see [Resolver.EnvFiles]
	NamedFiles []string // the repository paths of the stack's [manifest.InputIgnored]
}

// MountedPath is a path of the repository that a service mounts.
type MountedPath struct {
	Path        string
	IsCommitted bool
	IsWritable  bool
	IsForeign   bool // it gets no stored files, like a seed or a host path
}

// NewNeeds returns an empty collection.
func NewNeeds() *Needs {
	return &Needs{
		Fields: map[string]string{}, derived: map[string][]string{}, Missing: map[string]variables.Reference{},
		Files: map[string]bool{}, Required: map[string]bool{}, ProjectFiles: map[string]bool{},
		SecretFiles: map[string]string{}, Keys: map[[2]string]manifest.Pos{},
		Inputs: Inputs{
			EnvFiles: map[string][]EnvFile{}, Secrets: map[string]SecretSource{}, Decrypted: map[string][]string{},
			Stored: map[[2]string]string{},
		},
	}
}

// MarkPlain records that a field that cannot be sealed uses a variable, and thereby those that it is built from.
func (n *Needs) MarkPlain(name, field string) {
	isNew := n.Fields[name] == ""
	if isNew || field == "ports" || field == "volumes" { // these constrain the example most
		n.Fields[name] = field
	}
	if isNew {
		for _, used := range n.derived[name] {
			n.MarkPlain(used, field)
		}
	}
}

// AddProjectFile records an env file that is used for interpolation. It accepts a nil receiver.
func (n *Needs) AddProjectFile(file string, list []envfile.Assignment) {
	if n == nil {
		return
	}
	n.ProjectFiles[file] = true
	for _, a := range list {
		n.derived[a.Name] = a.Uses
	}
}

// Require adds a variable to Required. It accepts a nil receiver.
func (n *Needs) Require(name string) {
	if n != nil {
		n.Required[name] = true
	}
}

func (n *Needs) addMissing(vars *variables.Set) {
	if n != nil {
		maps.Copy(n.Missing, vars.Unset)
		maps.Copy(n.Missing, vars.Missing)
	}
}

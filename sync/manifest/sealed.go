package manifest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// This file describes values that are kept outside Git. A spec holds a placeholder for each sealed
// value. The values of one container travel as one secret, and its node substitutes them.

// VariableScope identifies a set of stored variables.
type VariableScope struct {
	Source string `json:"source,omitempty"`
	Stack  string `json:"stack,omitempty"` // empty for all stacks of the source
	// Node, instead of Stack, limits the set to the stacks of the source that are listed for the node of this name.
	Node string `json:"node,omitempty"`
	// File is the env_file that the set supplies, relative to the stack's directory, or without a
	// stack to the source's path. Empty means .env, which is also used for interpolation.
	File    string `json:"file,omitempty"`
	Preview bool   `json:"preview,omitzero"` // for the previews of pull requests only
	// Mounted is set if the scope holds File itself, for the stack's mounts; see [NewStoredFile].
	Mounted bool `json:"mounted,omitzero" since:"16"`
}

// Owner identifies the stack or node of the scope within its source. It is empty for the whole source.
func (s VariableScope) Owner() string {
	if s.Node != "" {
		return "@" + strings.ReplaceAll(s.Node, "/", "%2F") // no stack has such a name
	}
	return s.Stack
}

// AppliesTo reports whether the scope includes a stack of its source. node is the stack's [Stack.Node].
func (s VariableScope) AppliesTo(stack, node string) bool {
	return (s.Stack == "" || s.Stack == stack) && (s.Node == "" || s.Node == node)
}

// Variable is a value that the cluster stores.
type Variable struct {
	Name string `json:"name"`
	// Value is empty in a listing unless the variable is plain.
	Value string `json:"value,omitempty"`
	// Plain allows the value in fields that are stored and shown in clear text.
	Plain bool `json:"plain,omitzero"`
	// JSON is set if a secret store has the value as a Boolean, a number, a list or an object.
	JSON bool `json:"json,omitzero"`
	// Mode has the permission bits of a stored file. UID and GID are its owner, if others may not read it.
	Mode uint32 `json:"mode,omitzero" since:"16"`
	UID  string `json:"uid,omitempty" since:"16"`
	GID  string `json:"gid,omitempty" since:"16"`
}

// ProjectSettings are the variables that configure a Compose project itself.
var ProjectSettings = []string{
	"COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR", "COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME", "DOCKER_DEFAULT_PLATFORM",
}

// Normalized marks the values as plain that cannot be sealed: project settings, and the empty
// string, which ${NAME:-default} must recognize.
func (v Variable) Normalized() Variable {
	v.Plain = v.Plain || v.Value == "" || slices.Contains(ProjectSettings, v.Name)
	return v
}

// VariableSet is the variables of one scope.
type VariableSet struct {
	VariableScope
	Variables []Variable `json:"variables"`
	// From is the [StoreRead.Origin] of a set that holds the keys of a path in a secret store.
	From string `json:"from,omitempty"`
	// Leased is set if secrets get a [LeaseMarker] in place of each value.
	Leased bool `json:"leased,omitzero"`
}

// Values is what a cluster contributes to the rendering of one source.
type Values struct {
	Sets     []VariableSet
	AgeKeys  []string               // private keys for SOPS files
	Deployed func() []DeployedStack // may be nil; safe for concurrent use
	// Remembered returns what the latest rendering of a stack stored as its secret [RememberedName], or nil. The
	// function may be nil, and is safe for concurrent use.
	Remembered func(stack string) ([]byte, error)
	// Generated returns what the cluster has for all stacks of the source. It is nil for a client.
	Generated func() (GeneratedValues, error)
	// Login returns the stored credentials for a registry, which may be empty. The function may be nil.
	Login func(registry string) (user, password string)
	// Unpullable lists the images that are built if they stand beside a build section, besides [DeployedStack.Built].
	Unpullable []string
	// Encrypted is [Bundle.Encrypted] of the accepted revision. A stack fails if one of its files is now in clear text.
	Encrypted map[string][]string
	// OmitEncrypted treats the encrypted values of env files as unset, and encrypted secrets as external.
	OmitEncrypted bool
}

// GeneratedValues is the encoded form of a [GeneratedStore].
type GeneratedValues struct {
	Memories map[string][]byte            // by stack
	Edits    map[string]map[string][]byte // by stack and ID; IDs grow with time
	Data     map[string]bool              // the keys of the data that exists
}

// RuleGeneratedLost is the rule of the warning that a chart would use existing data with other generated values. A
// revision that has one waits for approval.
const RuleGeneratedLost = "data.generated-values"

// String hides the values.
func (Values) String() string { return stars }

const (
	// SealedPrefix starts the names of the secrets that rendering derives from sealed values.
	SealedPrefix = ".values/"
	// ValuesTarget is the target of the secret that maps a container's placeholders to their values,
	// as a JSON object. It is not mounted.
	ValuesTarget = "/sealed-variables"

	placeholderStart = "[[sealed."
)

// RememberedName returns the name of the secret in which a reader keeps generated values and pinned digests.
func RememberedName(stack string) string { return SealedPrefix + stack + "/.remembered" }

// HoldsValues reports whether the secret holds the values of the container's placeholders.
func (u SecretUse) HoldsValues() bool {
	return (u.Target == ValuesTarget || u.Target == TemplateValuesTarget) && strings.HasPrefix(u.Secret, SealedPrefix)
}

// HasSealedValues reports whether a container has placeholders that its node must substitute.
func HasSealedValues(c Container) bool { return slices.ContainsFunc(c.Secrets, SecretUse.HoldsValues) }

var (
	placeholderPattern = regexp.MustCompile(`\[\[sealed\.\w*\.[0-9a-f]+\]\]`)
	nonWord            = regexp.MustCompile(`\W`)
)

// Placeholder returns the text that stands for a sealed variable. It does not depend on the value.
func Placeholder(origin, name string) string {
	return placeholderStart + nonWord.ReplaceAllString(name, "_") + "." + Hash([]string{origin, name})[:12] + "]]"
}

// Placeholders returns the placeholders in a text, with repetitions.
func Placeholders(text string) []string {
	if !strings.Contains(text, placeholderStart) {
		return nil
	}
	return placeholderPattern.FindAllString(text, -1)
}

// IsPlaceholder reports whether a text is one placeholder and nothing else.
func IsPlaceholder(text string) bool { return slices.Equal(Placeholders(text), []string{text}) }

// SealedValues maps placeholders to values.
type SealedValues map[string]string

// Reveal substitutes the known placeholders in a text. Substituted values are not scanned again.
func (v SealedValues) Reveal(text string) string {
	if len(v) == 0 {
		return text
	}
	return placeholderPattern.ReplaceAllStringFunc(text, func(placeholder string) string {
		if value, ok := v[placeholder]; ok {
			return value
		}
		return placeholder
	})
}

// MapSealable returns a copy of the container with f applied to each text that may hold placeholders.
func (c Container) MapSealable(f func(string) string) Container {
	mapList := func(list []string) []string {
		list = slices.Clone(list)
		for i := range list {
			list[i] = f(list[i])
		}
		return list
	}
	c.Env = maps.Clone(c.Env)
	for _, name := range slices.Sorted(maps.Keys(c.Env)) {
		c.Env[name] = f(c.Env[name])
	}
	if c.Command != nil {
		c.Command = new(mapList(*c.Command))
	}
	if c.Entrypoint != nil {
		c.Entrypoint = new(mapList(*c.Entrypoint))
	}
	c.Templates = slices.Clone(c.Templates)
	for i := range c.Templates {
		c.Templates[i] = c.Templates[i].MapSealable(f)
	}
	c.PostStart, c.PreStop = mapHooks(c.PostStart, f), mapHooks(c.PreStop, f)
	if sink := c.Logging.Sink; sink != nil && sink.Driver == LogLoki {
		c.Logging.Sink = new(*sink)
		c.Logging.Sink.Receiver = f(sink.Receiver)
	}
	if c.Health != nil {
		c.Health = new(*c.Health)
		c.Health.Test = mapList(c.Health.Test)
	}
	return c
}

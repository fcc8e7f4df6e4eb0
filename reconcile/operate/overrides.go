package operate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Overrides are what the command line of `gitopsctl run` or `exec` changes in a container.
type Overrides struct {
	Container  string    `json:"container,omitempty"` // empty for the main one
	Entrypoint *[]string `json:"entrypoint,omitempty"`
	Command    []string  `json:"command,omitempty"`
	Env        []string  `json:"env,omitempty"` // as KEY=VALUE
	User       string    `json:"user,omitempty"`
	WorkingDir string    `json:"workingDir,omitempty"`
}

// Apply changes a shallow copy of a container. As in Docker, the command follows the entrypoint. In a pod, whose
// entrypoint is usually the program itself, it replaces both.
func (o *Overrides) Apply(c *manifest.Container, isPod bool) {
	switch {
	case o.Entrypoint != nil:
		c.Entrypoint = o.Entrypoint
		c.Command = &o.Command
	case len(o.Command) > 0 && isPod:
		c.Entrypoint = &o.Command
		c.Command = nil
	case len(o.Command) > 0:
		c.Command = &o.Command
	}
	c.User = cmp.Or(o.User, c.User)
	c.WorkingDir = cmp.Or(o.WorkingDir, c.WorkingDir)
	env := map[string]string{}
	maps.Copy(env, c.Env)
	c.Env = env
	for _, variable := range o.Env {
		name, value, _ := strings.Cut(variable, "=")
		c.EnvUnset = slices.DeleteFunc(slices.Clone(c.EnvUnset), func(unset string) bool { return unset == name })
		c.Env[name] = value
	}
}

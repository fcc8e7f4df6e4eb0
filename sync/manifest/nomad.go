package manifest

import (
	"regexp"
	"strconv"
	"strings"
)

// This file holds what both the reader of Nomad jobs and the nodes know about their tasks.

const (
	// NomadAllocDir is the directory that the tasks of a group share.
	NomadAllocDir = "/alloc"
	// NomadMegahertz is the CPU of one megahertz, at 2,000 for a core.
	NomadMegahertz CPU = 1e9 / 2000
)

// IsNomadTask reports whether the container was made from a task of a Nomad job.
func (c *Container) IsNomadTask() bool {
	return c.ScratchVolumes && c.Env["NOMAD_ALLOC_DIR"] == NomadAllocDir
}

// NomadEnv returns the variables of a Nomad task that follow from its resources and its other variables.
func (c *Container) NomadEnv() map[string]string {
	r := &c.Resources
	env := map[string]string{"NOMAD_CPU_LIMIT": strconv.FormatInt(int64(r.ReserveCPU/NomadMegahertz), 10)}
	if r.Memory > r.ReserveMemory {
		env["NOMAD_MEMORY_MAX_LIMIT"] = strconv.FormatInt(int64(r.Memory>>20), 10)
	}
	for _, name := range sortedKeys(c.Env) {
		if strings.HasPrefix(name, "NOMAD_META_") {
			env[strings.ToUpper(name)] = c.Env[name]
		}
	}
	return env
}

// FieldNodeArch is like [FieldNodeName] for the node's architecture, such as amd64. Log format 7.
const FieldNodeArch = "[[task.node-arch]]"

// LabelField returns the field that stands for a label of the node, which may be empty. Log format 7.
func LabelField(name string) string { return "[[task.node-label." + name + "]]" }

// LabelFieldPattern matches the result of [LabelField], and captures the name.
var LabelFieldPattern = regexp.MustCompile(`\[\[task\.node-label\.([\w.-]+)\]\]`)

// TaggedPort is a service block of a Nomad job with tags for a proxy.
type TaggedPort struct {
	Service, Name string // the group's service here, and the block's name
	Port          uint16 // in the task; 0 if it has none, or another one in each task
	Tags          []string
	Pos           Pos
}

package settings

import (
	"cmp"
	"maps"
	"path"

	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Apply sets the stack-wide fields of a new stack. Its entry overrides own, the top-level x-gitops of its files,
// and that overrides the defaults of the source.
func (s Scope) Apply(c *extension.Converter, own *extension.Stack) {
	out, e := c.Out, &s.Entry
	ownPos, _ := c.Locate(extension.Key)
	out.Origins["dependsOn"] = ownPos
	if s.Line > 0 {
		out.Origins["dependsOn"] = s.Pos()
	}
	out.DependsOn, out.IgnoreDrift = union(e.DependsOn, own.DependsOn), union(e.Ignore, own.Ignore)
	out.Suspended = e.Suspend || own.Suspend
	if suspend := e.Clusters[s.Cluster].Suspend; suspend != nil {
		out.Suspended = *suspend
	}
	prune := cmp.Or(e.Prune, own.Prune)
	out.PruneOff, out.PruneVolumes = prune != nil && !*prune, cmp.Or(e.Volumes, own.Volumes)
	if cmp.Or(e.Drift, own.Drift) == "report" {
		out.Drift = manifest.DriftReport
	}
	out.Policy = cmp.Or(e.Policy, s.File.Policy)
	s.recordOrigin(out, "policy", e.Policy != "")
	out.Approval = cmp.Or(e.Approval, own.Approval) != ""
	out.RollbackStack = cmp.Or(e.Rollback, own.Rollback) == "stack"
	s.applyDataRoot(c, own.DataRoot, ownPos)
	s.applyWindows(c, own.Windows, ownPos)
	s.applyHooks(c, own.Hooks)
	c.DefaultBackup = s.File.Defaults.Backup

	defaults := extension.Defaults{Placement: s.placement(), Rollout: own.Rollout, AccessRules: own.AccessRules}
	defaults.Rollback = cmp.Or(e.Rollback, own.Rollback)
	if e.Rollout != nil {
		defaults.Rollout, defaults.RolloutPos = e.Rollout, s.Pos()
	}
	if len(e.AccessRules) > 0 {
		defaults.AccessRules = map[string]*extension.AccessRule{}
		maps.Copy(defaults.AccessRules, own.AccessRules)
		maps.Copy(defaults.AccessRules, e.AccessRules)
	}
	c.SetDefaults(defaults)

	var err error
	if out.Quota, err = cmp.Or(e.Quota, own.Quota).Parse(); err != nil {
		c.Errorf("extension", ownPos, "%s.%v", extension.Key, err)
	}
}

func (s Scope) applyDataRoot(c *extension.Converter, own string, ownPos manifest.Pos) {
	out := c.Out
	if out.DataRoot = cmp.Or(s.Entry.DataRoot, own); out.DataRoot == "" && s.File.DataRoot != "" {
		out.DataRoot = path.Join(s.File.DataRoot, out.Name) // stacks that both have ./data share nothing
	}
	if s.recordOrigin(out, "dataRoot", s.Entry.DataRoot != ""); own != "" && s.Entry.DataRoot == "" {
		out.Origins["dataRoot"] = ownPos
	}
	if !isDataRoot(own) {
		c.Errorf("extension", ownPos, badDataRoot, own)
	}
}

func (s Scope) applyWindows(c *extension.Converter, own []*extension.Window, ownPos manifest.Pos) {
	windows := s.File.Windows
	if len(s.Entry.Windows) > 0 {
		windows = s.Entry.Windows
	} else if len(own) > 0 {
		windows = own
	}
	var err error
	if c.Out.Windows, err = extension.ParseWindows(windows); err != nil { // those of gitops.yaml are already valid
		c.Errorf("extension", ownPos, "%v", err)
	}
}

func (s Scope) applyHooks(c *extension.Converter, own *extension.Hooks) {
	h := cmp.Or(s.Entry.Hooks, own)
	if h == nil {
		return
	}
	c.Out.Hooks = &manifest.Hooks{PreDeploy: h.PreDeploy, PostDeploy: h.PostDeploy, OnFailure: h.OnFailure}
	if s.recordOrigin(c.Out, "hooks", true); s.Entry.Hooks == nil {
		c.Out.Origins["hooks"], _ = c.Locate(extension.Key, "hooks")
	}
}

// recordOrigin records where gitops.yaml sets a key: in the stack's entry, or at the top level.
func (s Scope) recordOrigin(out *manifest.Stack, key string, isInEntry bool) {
	pos := s.Pos()
	if !isInEntry {
		pos.Line = s.File.Line(key, -1)
	}
	if pos.Line > 0 {
		out.Origins[key] = pos
	}
}

// ApplyResourceDefaults fills in the default limits that a container does not set, and records their origin.
func (s Scope) ApplyResourceDefaults(out *manifest.Stack, container string, r *manifest.Resources) {
	d := s.File.Defaults
	pos := manifest.Pos{File: s.File.Path, Line: s.File.Line("defaults", -1)}
	if memory, err := bytesize.Parse(d.Memory); err == nil && memory > 0 && r.Memory == 0 {
		r.Memory = max(memory, r.ReserveMemory)
		out.Origins[container+".resources.memory"] = pos
	}
	if cpu, err := manifest.ParseCPU(string(d.CPUs)); d.CPUs != "" && err == nil && r.CPU == 0 {
		r.CPU = max(cpu, r.ReserveCPU)
		out.Origins[container+".resources.cpu"] = pos
	}
	if d.Pids > 0 && r.Pids == 0 {
		r.Pids = d.Pids
		out.Origins[container+".resources.pids"] = pos
	}
}

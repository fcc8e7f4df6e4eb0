package policy

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The rules that exemptions treat specially.
const (
	ruleHostPaths     = Baseline + "/host-paths"
	ruleHostPrograms  = Baseline + "/host-programs"
	ruleEngineSockets = Baseline + "/engine-sockets"
)

// covers reports whether an exemption is about a finding, whoever owns the stack.
func covers(e Exemption, f Finding) bool {
	// Up to 0.3.0, host programs were findings of host-paths.
	isRule := e.Rule == f.Rule || e.Rule == ruleHostPaths && f.Rule == ruleHostPrograms && e.Path == ""
	return isRule && e.Stack == f.Stack && (e.Service == "" || e.Service == f.Service || e.Service == f.Container) &&
		(e.Path == "" || f.HostPath != "" && manifest.IsWithin(f.HostPath, realPath(e.Path)))
}

// isGrantedTo reports whether an exemption was granted to a source. It is if either is unknown.
func isGrantedTo(e Exemption, source, grantee string) bool {
	owner := cmp.Or(e.Source, grantee)
	return owner == "" || source == "" || owner == source
}

func isAboutMounts(e Exemption) bool {
	return e.Rule == ruleHostPaths || e.Rule == ruleEngineSockets
}

func (d *document) exemption(item *yaml.Node) Exemption {
	e := Exemption{File: d.file, Line: item.Line}
	hasUntil := false
	ok := d.fields(item, map[string]func(*yaml.Node){
		"rule":    func(n *yaml.Node) { e.Rule = d.text(n) },
		"stack":   func(n *yaml.Node) { e.Stack = d.text(n) },
		"service": func(n *yaml.Node) { e.Service = d.text(n) },
		"reason":  func(n *yaml.Node) { e.Reason = d.text(n) },
		"until":   func(n *yaml.Node) { e.Until, hasUntil = d.day(n), true },
		"source": func(n *yaml.Node) {
			if e.Source = d.text(n); !objectName.MatchString(e.Source) && !d.failed(n.Line) {
				d.fail(n, "invalid source name %q; use a name from `gitopsctl source ls`", n.Value)
			}
		},
		"path": func(n *yaml.Node) {
			e.Path = path.Clean(d.text(n))
			if (!path.IsAbs(e.Path) || strings.Contains(e.Path, "*")) && !d.failed(n.Line) {
				d.fail(n, "invalid path %q; use one absolute path of the host, which covers all below it", n.Value)
			}
		},
	})
	for _, need := range []struct {
		missing  bool
		name, as string
	}{
		{e.Rule == "", "rule", "rule: baseline/engine-sockets"},
		{e.Stack == "", "stack", "stack: shop"},
		{strings.TrimSpace(e.Reason) == "", "reason", "reason: Collects host metrics."},
		{!hasUntil, "until", "until: 2027-01-31"},
	} {
		if ok && need.missing && !d.failed(item.Line) {
			d.fail(item, "the exemption has no %q; add it, as in `%s`", need.name, need.as)
		}
	}
	if e.Path != "" && !isAboutMounts(e) && e.Rule != Restricted+"/host-paths" && !strings.HasPrefix(e.Rule, Custom+"/") && !d.failed(item.Line) {
		d.fail(item, "%s is not about a path; remove path, or use %s or %s", e.Rule, ruleHostPaths, ruleEngineSockets)
	}
	return e
}

// exempt marks a finding that an exemption covers, and notes when the verdict must be renewed for it. Of several that
// count, the last to end is used, so that one more exemption never makes a verdict worse or shorter.
func (e *Engine) exempt(f *Finding, in *Input, v *Verdict) {
	var used, foreign *Exemption
	for i := range e.opts.Source.Exemptions {
		switch x := &e.opts.Source.Exemptions[i]; {
		case !covers(*x, *f):
		case !isGrantedTo(*x, in.Source, in.Grantee):
			foreign = x
		case used == nil || x.Until.After(used.Until):
			used = x
		}
	}
	if used == nil {
		if foreign != nil {
			f.Message += fmt.Sprintf(" The exemption at %s:%d was granted to source %s; one for this stack needs `source: %s`.",
				foreign.File, foreign.Line, cmp.Or(foreign.Source, in.Grantee), in.Source)
		}
		return
	}
	f.Exemption, f.Until = used.Reason, used.Until
	if !in.Now.Before(used.Until) {
		f.Message += fmt.Sprintf(" Its exemption expired on %s.", lastDay(used.Until))
		return
	}
	f.Exempted, f.Severity = true, manifest.Notice
	if used.Rule != f.Rule {
		f.Message += fmt.Sprintf(" Its exemption allows every host path; change its rule to %s.", f.Rule)
	}
	if used.Until.Equal(permanent) {
		f.Until = time.Time{}
		return
	}
	if v.Until.IsZero() || used.Until.Before(v.Until) {
		v.Until = used.Until
	}
}

// Grant is what a policy allows a stack beyond the default, as far as others than the leader must know it.
type Grant struct {
	// IsLenient is set if the baseline is not enforced, and MayTighten if `policy: enforce` in gitops.yaml changes that.
	IsLenient  bool `json:"isLenient,omitempty"`
	MayTighten bool `json:"mayTighten,omitempty"`
	// Mounts are the exemptions for host paths, without their reasons and positions.
	Mounts []Exemption `json:"mounts,omitempty"`
	// FollowsOwner is set if an exemption names no source. Grantee is then for the caller to fill in.
	FollowsOwner bool   `json:"followsOwner,omitempty"`
	Grantee      string `json:"grantee,omitempty"`
}

// Grants returns the grant of each stack that the policy source names. The empty key is for all others.
func (e *Engine) Grants() map[string]Grant {
	names := []string{""}
	for name := range e.opts.Source.Stacks {
		names = append(names, name)
	}
	for _, x := range e.opts.Source.Exemptions {
		names = append(names, x.Stack)
	}
	grants := map[string]Grant{}
	for _, name := range names {
		isSetEnforced := e.setLevel(Baseline, &Input{Stack: manifest.Stack{Name: name}}) == Enforce
		isLenient := !isSetEnforced || e.floor(name) != Enforce
		grants[name] = Grant{IsLenient: isLenient, MayTighten: isLenient && isSetEnforced}
	}
	for _, x := range e.opts.Source.Exemptions {
		g := grants[x.Stack]
		g.FollowsOwner = g.FollowsOwner || x.Source == ""
		if isAboutMounts(x) {
			x.Reason, x.File, x.Line = "", "", 0
			g.Mounts = append(slices.Clip(g.Mounts), x)
		}
		grants[x.Stack] = g
	}
	return grants
}

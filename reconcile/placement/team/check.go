package team

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The rules of the problems that block a stack.
const (
	RuleQuota   = "team.quota"
	RuleHost    = "team.host"
	RulePort    = "team.port"
	RuleNode    = "team.node"
	RuleNetwork = "team.network"
	RuleVolume  = "team.volume"
	RuleSecret  = "team.secret"
	RuleImage   = "team.image"
)

// RuleProtocol is the rule of the notices of [Limits.NarrowPorts].
const RuleProtocol = "team.protocol"

// IsRule reports whether a problem's rule is one with which this package blocks a stack.
func IsRule(rule string) bool { return strings.HasPrefix(rule, "team.") && rule != RuleProtocol }

// Checker checks the stacks of one source against its limits and against what other sources own.
type Checker struct {
	v              *state.View
	source, tenant string
	isSeparated    bool // the policy source lists sources
	limits         Limits
	nodes          []Node
	found          []manifest.FoundStack
	others         map[string]string // another tenant that uses each "network/NAME" and "volume/NAME"
	kept           map[string]string // the other tenant that has left each volume behind, by key
}

// NewChecker returns a checker for a source. found lists the stacks of the revision, which may not exist yet.
func NewChecker(v *state.View, s Settings, source string, nodes []Node, found []manifest.FoundStack) *Checker {
	return &Checker{
		v: v, source: source, tenant: Of(source), isSeparated: len(s.Sources) > 0, limits: s.Of(source),
		nodes: nodes, found: found,
	}
}

type report struct {
	stack    *manifest.Stack
	problems []manifest.Problem
}

func (r *report) add(rule, service, path, format string, args ...any) {
	pos := r.stack.Origin(path)
	r.problems = append(r.problems, manifest.Problem{
		Severity: manifest.Error, Rule: rule, Stack: r.stack.Name, Service: service, File: pos.File, Line: pos.Line,
		Message: r.stack.Advise(fmt.Sprintf(format, args...)),
	})
}

// CheckNames returns the errors of a stack that concern anything but the quota.
func (c *Checker) CheckNames(st *manifest.Stack) []manifest.Problem {
	r := report{stack: st}
	for _, secret := range st.Secrets {
		if why := c.secretRefusal(st.Name, secret); why != "" {
			r.add(RuleSecret, "", "secrets."+secret.Key, "secret %s %s", secret.Name, why)
		}
	}
	if !c.isSeparated {
		return r.problems
	}
	for i := range st.Services {
		c.checkService(&r, &st.Services[i])
	}
	const unshared = "%s %s %s; use another name, or have it listed under sources.%s.%[1]ss in the policy source"
	for _, n := range st.Networks {
		if why := c.networkRefusal(n); why != "" {
			r.add(RuleNetwork, "", "networks."+n.Key, unshared, "network", n.Name, why, c.tenant)
		}
	}
	for _, vol := range st.Volumes {
		if other := c.otherUser("volume", vol.Name); other != "" && !slices.Contains(c.limits.Volumes, vol.Name) {
			r.add(RuleVolume, "", "volumes."+vol.Key, unshared, "volume", vol.Name, "is used by source "+other, c.tenant)
		}
	}
	if len(r.problems) == 0 {
		c.checkKeptVolumes(&r)
	}
	return r.problems
}

// checkKeptVolumes refuses the volumes that another source has left behind. A stack with the same name as that
// source's would find all its data, and its generated passwords.
func (c *Checker) checkKeptVolumes(r *report) {
	if c.kept == nil {
		c.kept = map[string]string{}
		for key, e := range c.v.Volumes.All() {
			if owner := c.ownerOf(e.Value.Stack); e.Value.Orphan && owner != "" && owner != c.tenant {
				c.kept[key] = owner
			}
		}
	}
	for _, key := range state.Keys(c.kept) {
		vol := &c.v.Volumes.Ref(key).Value
		isNamed := vol.Kind == manifest.MountVolume
		at := slices.IndexFunc(r.stack.Volumes, func(v manifest.Volume) bool { return isNamed && v.Name == vol.Name })
		if vol.Kind == manifest.MountBind || isNamed && slices.Contains(c.limits.Volumes, vol.Name) ||
			at < 0 && vol.Stack != r.stack.Name {
			continue
		}
		path := ""
		if at >= 0 {
			path = "volumes." + r.stack.Volumes[at].Key
		}
		advice := "use another name for the stack or volume, or have an administrator delete the data with " +
			"`gitopsctl volume rm " + manifest.ShellWord(key) + "`"
		if isNamed {
			advice = "have it listed under sources." + c.tenant + ".volumes in the policy source to take over its data; " +
				"otherwise " + advice
		}
		r.add(RuleVolume, "", path, "volume %s of stack %s still belongs to source %s; %s", vol.Name, vol.Stack, c.kept[key], advice)
		return
	}
}

// ownerOf returns the tenant that has or last had a stack, or "".
func (c *Checker) ownerOf(stack string) string {
	if former, isKnown := state.FormerOwners.Get(c.v, stack); isKnown { // a blocked namesake already has an entry
		return Of(former.Value)
	}
	return ScopeOfStack(c.v, stack).Source
}

func allowed[T any](list []T) string {
	names := make([]string, len(list))
	for i, item := range list {
		names[i] = fmt.Sprint(item)
	}
	if len(names) == 0 {
		return "the policy source allows none"
	}
	return "the policy source allows " + state.ListSome(names)
}

func (c *Checker) checkService(r *report, svc *manifest.Service) {
	l := c.limits
	_, isPreview := state.ParentSource(c.source) // an admin chose the domain of previews
	for i := range svc.Routes {
		if route := &svc.Routes[i]; !isPreview && !route.Internal && !l.allowsHost(route.Host) {
			r.add(RuleHost, svc.Name, svc.Name+".routes", "source %s may not use the host name %q; %s",
				c.tenant, route.Host, allowed(l.Hosts))
		}
	}
	if at := slices.IndexFunc(svc.Ports, func(p manifest.Port) bool { return !l.allowsPort(p) }); at >= 0 {
		r.add(RulePort, svc.Name, svc.Name+".ports", "source %s may not publish port %d/%s; %s",
			c.tenant, svc.Ports[at].Published, svc.Ports[at].Proto(), allowed(l.Ports))
	}
	if l.Ports != nil && svc.NetworkMode == "host" {
		r.add(RulePort, svc.Name, svc.Name+".network_mode",
			"source %s is limited to some ports, but `network_mode: host` can use any; publish ports instead", c.tenant)
	}
	if l.Nodes != nil && l.matchingNodes(svc, c.nodes) == 0 && (Limits{}).matchingNodes(svc, c.nodes) > 0 {
		r.add(RuleNode, svc.Name, svc.Name+".deploy.placement",
			"service %s fits only on nodes that source %s may not use; %s", svc.Name, c.tenant, allowed(l.Nodes))
	}
}

// acceptedStacks returns the releases that a stack runs or may start without another check, without their services.
func acceptedStacks(v *state.View, st *state.Stack) []*manifest.Stack {
	out := []*manifest.Stack{&lookup.Release(v, st.Applied).Stack, &lookup.Release(v, st.Stable).Stack}
	if e := v.Releases.Ref(st.Wanted.Release); e != nil && st.Wanted.Decision == state.DecisionAccepted {
		out = append(out, &e.Value.Stack)
	}
	return out
}

// otherUser returns another source that uses a network or volume, or "".
func (c *Checker) otherUser(kind, name string) string {
	if c.others == nil {
		c.others = map[string]string{}
		for _, e := range c.v.Stacks.All() {
			tenant := Of(e.Value.Source)
			if tenant == c.tenant {
				continue
			}
			for _, st := range acceptedStacks(c.v, &e.Value) {
				for _, n := range st.Networks {
					c.others["network/"+n.Name] = tenant
				}
				for _, vol := range st.Volumes {
					c.others["volume/"+vol.Name] = tenant
				}
			}
		}
	}
	return c.others[kind+"/"+name]
}

func (c *Checker) networkRefusal(n manifest.Network) string {
	if slices.Contains(c.limits.Networks, n.Name) {
		return ""
	}
	stored, _ := c.v.Networks.Get(n.Name)
	owner := ScopeOfStack(c.v, stored.Value.Stack).Source
	// The pods of a source share SOURCE.pods, which no other source may take first.
	if source, ok := strings.CutSuffix(n.Name, ".pods"); ok && c.v.Sources.Ref(source) != nil {
		owner = source
	}
	switch other := c.otherUser("network", n.Name); {
	case owner == c.tenant:
		return ""
	case owner != "":
		return "belongs to source " + owner
	case other != "":
		return "is used by source " + other
	}
	return ""
}

func (c *Checker) secretRefusal(stack string, secret manifest.Secret) string {
	if secret.External && slices.Contains(c.limits.Secrets, secret.Name) {
		return ""
	}
	fix := "; use another secret, or have it listed under sources." + c.tenant + ".secrets in the policy source"
	if scope, ok := SecretScopes.Get(c.v, secret.Name); ok {
		if scope.Value.Contains(Scope{c.tenant, stack}) {
			return ""
		}
		return "is limited to " + scope.Value.String() + fix
	}
	prefix, _, hasPrefix := strings.Cut(strings.TrimPrefix(secret.Name, manifest.SealedPrefix), "/")
	if !hasPrefix || !secret.External {
		return ""
	}
	owner := ScopeOfStack(c.v, prefix).Source
	if source, isPreview := strings.CutSuffix(prefix, ".preview"); isPreview {
		owner = source
	}
	isNewStack := owner == "" &&
		(prefix == stack || slices.ContainsFunc(c.found, func(f manifest.FoundStack) bool { return f.Name == prefix }))
	// Releases before this check let any source name any secret, and an upgrade blocks nothing.
	isInUse := !c.isSeparated && hasSecret(&lookup.Applied(c.v, stack).Stack, secret.Name)
	switch {
	case owner == c.tenant, isNewStack, isInUse:
		return ""
	case owner != "":
		return "belongs to source " + owner + fix
	case c.isSeparated && c.v.Secrets.Ref(secret.Name) == nil: // another source may add that stack later
		return "is reserved for a stack named " + prefix + fix
	}
	return ""
}

func hasSecret(st *manifest.Stack, name string) bool {
	return slices.ContainsFunc(st.Secrets, func(s manifest.Secret) bool { return s.Name == name })
}

// SecretUsers returns the stacks that use a secret, wait to use it, or may roll back to it.
func SecretUsers(v *state.View, name string) (out []Scope) {
	for stack, e := range v.Stacks.All() {
		if slices.ContainsFunc(acceptedStacks(v, &e.Value), func(st *manifest.Stack) bool { return hasSecret(st, name) }) {
			out = append(out, Scope{Of(e.Value.Source), stack})
		}
	}
	return out
}

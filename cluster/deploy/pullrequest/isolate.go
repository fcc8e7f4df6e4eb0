package pullrequest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RuleIsolation is the rule of a setting that a preview cannot have.
const RuleIsolation = "preview-isolation"

const (
	maxStackName = 63
	maxPorts     = 20 // published by one service
)

// harmlessBinds may be mounted read-only.
var harmlessBinds = []string{"/etc/localtime", "/etc/timezone"}

func (p Preview) stackName(original string) string {
	suffix := fmt.Sprintf("-pr-%d", p.Number)
	if len(original)+len(suffix) > maxStackName {
		suffix = "-" + manifest.Hash(original)[:6] + suffix
		original = original[:maxStackName-len(suffix)]
	}
	return original + suffix
}

// secretNoticeRules are the rules of the notices that ask the user to set a production secret.
var secretNoticeRules = []string{"secret-elsewhere", "config-external"}

func (p Preview) externalSecretName(original string) string {
	return p.Source + ".preview/" + strings.ReplaceAll(original, "/", ".")
}

// networkName is the same for all stacks of a preview, so those that share a network still do.
func (p Preview) networkName(original string) string {
	return fmt.Sprintf("%s-pr-%d-%.6s", original, p.Number, manifest.Hash(p.Source))
}

// Isolate returns the preview's stacks from a bundle, changed so that they share nothing with production.
// A stack for which that is impossible gets an error instead. The bundle is not modified.
func (p Preview) Isolate(b *manifest.Bundle, spec api.PreviewSpec) (*manifest.Bundle, error) {
	out := &manifest.Bundle{
		Source: api.PreviewSource(p.Source, p.Number), Revision: p.Revision(), Blobs: b.Blobs,
		Settings: manifest.Settings{PruneVolumes: true},
	}
	for _, found := range b.Found {
		if slices.Contains(p.Stacks, found.Name) {
			found.Name = p.stackName(found.Name)
			out.Found = append(out.Found, found)
		}
	}
	for _, problem := range b.Problems {
		if slices.Contains(p.Stacks, problem.Stack) {
			if slices.Contains(secretNoticeRules, problem.Rule) {
				continue // see secretNotices
			}
			problem.Stack = p.stackName(problem.Stack)
		} else if problem.Stack != "" {
			continue
		}
		out.Problems = append(out.Problems, problem)
	}
	for _, image := range b.Buildable {
		if slices.Contains(p.Stacks, image.Stack) {
			image.Stack = p.stackName(image.Stack)
			out.Buildable = append(out.Buildable, image)
		}
	}
	for i := range b.Stacks {
		if !slices.Contains(p.Stacks, b.Stacks[i].Name) {
			continue
		}
		s := isolation{Preview: p, original: &b.Stacks[i]}
		if err := s.run(spec.Domain); err != nil {
			return nil, err
		}
		out.Problems = append(out.Problems, p.secretNotices(s.original, b.Problems)...)
		out.Problems = append(out.Problems, s.problems...)
		if len(s.problems) == 0 {
			out.Stacks = append(out.Stacks, s.stack)
		}
	}
	slices.SortFunc(out.Stacks, func(a, b manifest.Stack) int { return cmp.Compare(a.Name, b.Name) })
	if err := applyQuota(out.Stacks, spec.Quota); err != nil {
		out.Stacks = nil
		out.Problems = append(out.Problems,
			manifest.Problem{Severity: manifest.Error, Rule: RuleIsolation, Message: err.Error()})
	}
	return out, nil
}

// secretNotices restates a stack's notices about secrets without a value for the preview's secrets.
func (p Preview) secretNotices(stack *manifest.Stack, problems []manifest.Problem) (out []manifest.Problem) {
	for _, secret := range stack.Secrets {
		pos := stack.Origins["secrets."+secret.Key]
		i := slices.IndexFunc(problems, func(n manifest.Problem) bool {
			isAtSecret := n.Stack == stack.Name && n.File == pos.File && n.Line == pos.Line
			return isAtSecret && slices.Contains(secretNoticeRules, n.Rule)
		})
		if secret.External && i >= 0 {
			notice := problems[i]
			notice.Stack = p.stackName(stack.Name)
			notice.Message = fmt.Sprintf(
				"secret %s has no value in this revision; set it with: gitopsctl secret set %s",
				secret.Key, p.externalSecretName(secret.Name))
			out = append(out, notice)
		}
	}
	return out
}

// isolation converts one stack.
type isolation struct {
	Preview
	original *manifest.Stack
	stack    manifest.Stack
	problems []manifest.Problem
}

func (s *isolation) refuse(field, what string) {
	pos := s.original.Origin(field)
	s.problems = append(s.problems, manifest.Problem{
		Severity: manifest.Error, Rule: RuleIsolation, Stack: s.stack.Name, File: pos.File, Line: pos.Line,
		Message: "a preview cannot use " + what + "; override it for the cluster named preview in gitops.yaml",
	})
}

// run copies only the stack settings that are known to be safe.
func (s *isolation) run(domain string) error {
	from := s.original
	s.stack = manifest.Stack{
		Name: s.stackName(from.Name), Policy: "enforce", Hooks: from.Hooks, SecretValues: map[string][]byte{},
		Charts: from.Charts, MainContainers: from.MainContainers, ClusterIPs: from.ClusterIPs, Metadata: from.Metadata,
		Origins: maps.Clone(from.Origins), Exposed: from.Exposed, Dir: from.Dir, Files: from.Files, Format: from.Format,
	}
	if err := json.Unmarshal(manifest.Canonical(from.Services), &s.stack.Services); err != nil {
		return fmt.Errorf("copy stack %s: %w", from.Name, err)
	}
	s.stack.ClusterWide = from.ClusterWide
	s.stack.ListFor(from.Node) // without the Compose project of the original
	for _, name := range from.DependsOn {
		if slices.Contains(s.Stacks, name) {
			s.stack.DependsOn = append(s.stack.DependsOn, s.stackName(name))
		}
	}
	for _, n := range from.Networks {
		if n.Macvlan != nil {
			s.refuse("", "the macvlan network "+n.Key)
		}
		s.stack.Networks = append(s.stack.Networks,
			manifest.Network{Name: s.networkName(n.Name), Key: n.Key, Internal: n.Internal})
	}
	for _, v := range from.Volumes {
		s.stack.Volumes = append(s.stack.Volumes, manifest.Volume{Name: s.volumeName(v.Name), Key: v.Key})
	}
	for _, secret := range from.Secrets {
		value, isSupplied := from.SecretValues[secret.Name]
		secret.Name = s.secretName(secret.Name)
		if isSupplied {
			s.stack.SecretValues[secret.Name] = value
		}
		s.stack.Secrets = append(s.stack.Secrets, secret)
	}
	s.stack.AccessRules = maps.Clone(from.AccessRules)
	for name, rule := range s.stack.AccessRules {
		if rule.BasicAuth != "" {
			rule.BasicAuth = s.secretName(rule.BasicAuth)
			s.stack.AccessRules[name] = rule
		}
	}
	for i := range s.stack.Services {
		svc := &s.stack.Services[i]
		simplifyService(svc)
		if domain == "" { // without routes, nothing could wake it
			svc.Sleep = nil
		}
		s.isolateNetworking(svc)
		for j := range svc.Containers {
			s.isolateContainer(&svc.Containers[j])
		}
	}
	s.stack.MoveRoutes(domain)
	return nil
}

func (s *isolation) volumeName(original string) string {
	for _, v := range s.original.Volumes {
		if v.Name != original {
			continue
		}
		// A name template gives each service its own volume under one key.
		isSibling := func(o manifest.Volume) bool { return o.Key == v.Key && o.Name != v.Name }
		if slices.ContainsFunc(s.original.Volumes, isSibling) {
			return s.stack.Name + "_" + v.Key + "." + manifest.Hash(original)[:8]
		}
		return s.stack.Name + "_" + v.Key
	}
	return s.stack.Name + "_" + original
}

// secretName maps external secrets to SOURCE.preview/NAME, which no stack can own.
func (s *isolation) secretName(original string) string {
	isExternal := func(o manifest.Secret) bool { return o.Name == original && o.External }
	if slices.ContainsFunc(s.original.Secrets, isExternal) {
		return s.externalSecretName(original)
	}
	rest, isSealed := strings.CutPrefix(original, manifest.SealedPrefix)
	name := s.stack.Name + "/" + strings.TrimPrefix(rest, s.original.Name+"/")
	if isSealed {
		return manifest.SealedPrefix + name
	}
	return name
}

// simplifyService gives a service a fixed, small number of tasks that yield to production.
func simplifyService(svc *manifest.Service) {
	switch {
	case svc.Mode == manifest.GlobalJob:
		svc.Mode, svc.Replicas = manifest.ReplicatedJob, 1
	case svc.Mode == manifest.Global, svc.Autoscale != nil:
		svc.Mode, svc.Replicas = manifest.Replicated, 1
	case !svc.Stateful:
		svc.Replicas = min(svc.Replicas, 1)
	}
	if svc.Schedule != nil {
		svc.Schedule.Concurrency = manifest.ConcurrencyForbid
	}
	svc.Autoscale, svc.Canary, svc.BlueGreen, svc.Backup = nil, nil, nil, nil
	svc.Disruption, svc.Partition, svc.Update.StartFirst = manifest.Disruption{}, 0, false
	svc.Placement.Priority, svc.Placement.Preempt = -manifest.MaxPriority, false
	maps.DeleteFunc(svc.Labels, isProxyLabel)
}

// isProxyLabel reports whether a label would claim production's host names in a proxy that sees all containers.
func isProxyLabel(name, _ string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "traefik") || strings.HasPrefix(name, "caddy")
}

func (s *isolation) isolateNetworking(svc *manifest.Service) {
	if slices.Contains([]string{svc.NetworkMode, svc.PID, svc.IPC}, "host") {
		s.refuse(svc.Name, "a namespace of the host")
	}
	for i, a := range svc.Networks {
		svc.Networks[i] = manifest.Attachment{Network: s.networkName(a.Network), Aliases: a.Aliases, OmitsName: a.OmitsName}
	}
	var ports manifest.Ports
	for _, port := range svc.Ports {
		port.Published = 0
		if len(ports) <= maxPorts && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	svc.Ports = ports
	if len(ports) > maxPorts {
		s.refuse(svc.Name+".ports", fmt.Sprintf("more than %d published ports", maxPorts))
	}
	for i := range svc.Routes {
		route := &svc.Routes[i]
		if route.BasicAuth != "" {
			route.BasicAuth = s.secretName(route.BasicAuth)
		}
		if route.ForwardAuth != nil {
			route.ForwardAuth.Service = s.serviceName(route.ForwardAuth.Service)
		}
		if f := route.Filters; f != nil && f.ErrorPages != nil {
			f.ErrorPages.Service = s.serviceName(f.ErrorPages.Service)
		}
	}
	if svc.Allow == nil {
		return
	}
	for _, list := range []*manifest.AllowList{svc.Allow.Ingress, svc.Allow.Egress} {
		for i := 0; list != nil && i < len(list.Rules); i++ {
			list.Rules[i].Service = s.serviceName(list.Rules[i].Service)
		}
	}
}

// serviceName redirects a reference of the form STACK/NAME if that stack is part of the preview.
func (s *isolation) serviceName(original string) string {
	if stack, name, ok := strings.Cut(original, "/"); ok && slices.Contains(s.Stacks, stack) {
		return s.stackName(stack) + "/" + name
	}
	return original
}

func (s *isolation) isolateContainer(c *manifest.Container) {
	c.Logging.Sink = nil
	if len(c.CDIDevices) > 0 {
		s.refuse(c.Name, "devices of the host")
	}
	for _, build := range c.Builds {
		if build.Privileged || build.Network == "host" {
			s.refuse(c.Name, "a build with access to the host")
		}
		for id, name := range build.Secrets {
			build.Secrets[id] = s.secretName(name)
		}
	}
	if c.IsBuilt() { // production must never find an image that a preview built
		owner := manifest.Hash(s.stack.Name + "/" + c.Name)[:16]
		c.Image = manifest.BuildRegistry + "/preview/" + owner + ":" + c.BuildKey()
	}
	maps.DeleteFunc(c.Labels, isProxyLabel)
	for i := range c.Secrets {
		c.Secrets[i].Secret = s.secretName(c.Secrets[i].Secret)
	}
	c.Nested = slices.Clone(c.Nested)
	for i := range c.Nested {
		c.Nested[i].Shared = false
	}
	for i := range c.Mounts {
		m := &c.Mounts[i]
		m.Shared = false
		if m.Kind == manifest.MountVolume {
			m.Source = s.volumeName(m.Source)
		} else if !isPrivateMount(m) {
			s.refuse(c.Name+".mounts["+m.Target+"]", "the path "+m.Source)
		}
	}
}

func isPrivateMount(m *manifest.Mount) bool {
	switch m.Kind {
	case manifest.MountAnonymous, manifest.MountTmpfs, manifest.MountScratch:
		return true
	case manifest.MountContent:
		return !m.Seed || filepath.IsLocal(m.Source)
	case manifest.MountData:
		return filepath.IsLocal(m.Source)
	default:
		return m.ReadOnly && slices.Contains(harmlessBinds, m.Source)
	}
}

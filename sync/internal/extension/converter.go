// Package extension implements x-gitops: the settings that input formats have no key for, such as routes, rollouts,
// autoscaling, backups and network policy. It defines their keys, validates them, and applies them to a stack.
//
// The struct tags are the source of the validation, the JSON schema and the reference pages. The package does not
// depend on an input format; a reader supplies a [Document].
package extension

import (
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Key is the name of the extension in a file.
const Key = "x-gitops"

// Document is the view of a reader's files that x-gitops needs.
type Document interface {
	// Locate returns the position of the longest prefix of a path that the files contain, and whether that is
	// the whole path. Paths have the shape of a Compose file, such as services, web, x-gitops, route.
	Locate(path ...string) (pos manifest.Pos, isWhole bool)
	// LookupService describes a service of the files.
	LookupService(name string) (info ServiceInfo, ok bool)
	// LookupSecret returns the cluster-wide name of a secret that the files declare.
	LookupSecret(key string) (name string, ok bool)
}

// ServiceInfo holds the facts about a service that its [manifest.Service] does not keep.
type ServiceInfo struct {
	IsDisabled       bool     // by a profile
	HasRestartPolicy bool     // it is written, not a default
	SharedNetwork    string   // the other container whose network it uses, as written
	Expose           []string // container ports that are not published
}

// plainDocument stands for a file that has no x-gitops.
type plainDocument struct{ file string }

func (d plainDocument) Locate(...string) (manifest.Pos, bool) {
	return manifest.Pos{File: d.file}, false
}
func (plainDocument) LookupService(string) (ServiceInfo, bool) { return ServiceInfo{}, false }
func (plainDocument) LookupSecret(string) (string, bool)       { return "", false }

// Converter applies x-gitops to a stack while a reader builds it. For each service, the reader calls
// [Converter.DecodeService], [Converter.ApplyJob], [Converter.ApplyScheduling] and [Converter.ApplyTraffic], in this
// order, and adds the service to Out. It then calls [Converter.Finish].
type Converter struct {
	*diag.Reporter
	Document
	Out       *manifest.Stack //inplace:ok it is being built, and nothing else has it yet
	Resources Resources
	// DefaultBackup is what [Converter.ApplyDefaultBackup] applies. It may be nil.
	DefaultBackup *DefaultBackup

	defaults       Defaults
	defaultRollout *manifest.Service   // holds the converted Defaults.Rollout; may be nil
	services       map[string]*Service // x-gitops by service
	awaited        map[string]bool     // see Finish
}

// Defaults are the stack-wide settings that apply to services.
type Defaults struct {
	Placement   Placement
	Rollout     *Rollout
	RolloutPos  manifest.Pos // set if the rollout comes from gitops.yaml
	AccessRules map[string]*AccessRule
	Rollback    string
}

// NewConverter returns a converter for a stack that has its name and files. doc may be nil.
func NewConverter(report *diag.Reporter, doc Document, out *manifest.Stack) *Converter {
	if doc == nil {
		doc = plainDocument{out.Files[0]}
	}
	return &Converter{Reporter: report, Document: doc, Out: out, services: map[string]*Service{}}
}

// SetDefaults validates the stack-wide settings, and keeps them for the services.
func (c *Converter) SetDefaults(d Defaults) {
	c.defaults = d
	if d.Rollout != nil {
		holder := &manifest.Service{}
		c.applyRollout(holder, d.Rollout)
		c.defaultRollout = holder
	}
}

// DecodeService reads the x-gitops of a service from its extension fields, which may be nil.
func (c *Converter) DecodeService(name string, extensions map[string]any) *Service {
	x := &Service{}
	c.Decode(expandChecks(expandRoutes(expandSchedule(extensions))), x, name, "services", name)
	c.Out.RollbackStack = c.Out.RollbackStack || x.Rollback == "stack"
	c.services[name] = x
	return x
}

// keysOf returns the x-gitops of a service, which is empty if none was decoded.
func (c *Converter) keysOf(s *manifest.Service) *Service {
	if x := c.services[s.Name]; x != nil {
		return x
	}
	return &Service{}
}

// ApplyScheduling converts the keys that determine where and how many tasks run. The service's mode and replicas
// must be set.
func (c *Converter) ApplyScheduling(s *manifest.Service) {
	x := c.keysOf(s)
	s.Exclusive, s.Stateful, s.Partition = x.Exclusive, x.Stateful.On, x.Stateful.Partition
	s.ShareData, s.KeepUnhealthy = x.ShareData, x.RestartUnhealthy != nil && !*x.RestartUnhealthy
	s.RestartUnhealthy = x.RestartUnhealthy != nil && *x.RestartUnhealthy
	s.Disconnect = manifest.Disconnect(x.Disconnect)
	c.applyAutoscale(s, x.Autoscale)
	c.applyPlacement(s, x)
	c.applyDisruption(s, x.Disruption)
	c.applyBackup(s, x.Backup)
	c.applyStandby(s, x.Standby)
	c.applyDrain(s, x.Drain)
}

// ApplyTraffic converts the network policy, the SRV ports and the rollout. The service's networks must be set.
func (c *Converter) ApplyTraffic(s *manifest.Service) {
	x := c.keysOf(s)
	s.RefusesOnUpdate = x.WaitOnUpdate != nil && !*x.WaitOnUpdate
	c.applyAllow(s, x.Allow)
	s.SRV = c.convertSRVPorts(s.Name, x.SRV)
	c.applyDynamicPorts(s, x.DynamicPorts)
	c.applyRollout(s, x.Rollout)
	c.applyChecks(s, x.Check, x.Checks)
	c.applyIgnoredHosts(s, x.IgnoreHosts)
}

// Finish converts what depends on all services: routes, default rollouts, waves and hooks. The awaited services
// become jobs. former holds the mounts that earlier versions rendered differently. Both may be nil.
func (c *Converter) Finish(awaited map[string]bool, former []manifest.FormerMount) {
	c.awaited = awaited
	c.Out.MarkStandbys()
	c.applyRoutes()
	c.completeRollouts()
	c.orderWaves()
	c.applyAffinity()
	c.warnAboutBackups()
	c.noteUncountedServices()
	c.completeGangs()
	c.completeHooks(former)
	for i := range c.Out.Services { // last, so that becoming a job does not run the hooks again
		if s := &c.Out.Services[i]; awaited[s.Name] {
			s.Mode = manifest.ReplicatedJob
		}
	}
}

// Report records a problem at a dotted key of a service.
func (c *Converter) Report(sev manifest.Severity, rule, service, key, format string, args ...any) {
	pos, _ := c.Locate(append([]string{"services", service}, strings.Split(key, ".")...)...)
	c.Add(sev, rule, pos, service, format, args...)
}

// Refuse records an error about the value of a service's key.
func (c *Converter) Refuse(service, key, format string, args ...any) {
	c.Report(manifest.Error, "key-value", service, key, "%s: "+format, append([]any{key}, args...)...)
}

// Notice records that a key of a service has no effect.
func (c *Converter) Notice(service, key, format string, args ...any) {
	c.Report(manifest.Notice, "key-no-effect", service, key, format, args...)
}

// IsWritten reports whether the files contain a path.
func (c *Converter) IsWritten(parts ...string) bool {
	_, whole := c.Locate(parts...)
	return whole
}

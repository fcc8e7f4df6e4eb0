package compose

import (
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// converter turns one merged project into a stack.
type converter struct {
	*scanner
	*extension.Converter // holds the stack in Out

	input    *render.Input
	plan     *render.Plan
	settings settings.Scope
	project  *types.Project
	vars     *variables.Set
	blobs    map[string]manifest.BlobRef
	former   []manifest.FormerMount

	committed  map[[2]string]bool         // mounts of repository paths, by service and target; true without :ro
	relative   map[[2]string]string       // the repository path of each relative mount, by service and target
	shared     map[string]bool            // names of the volumes with storage: shared
	perTask    map[string]bool            // keys of the volumes that exist once per task
	perService map[string]manifest.Volume // volumes that exist once per service, by key; their names are templates
	used       map[string]bool            // networks that a service joins
}

func newConverter(r *stackReader, project *types.Project, vars *variables.Set) *converter {
	return &converter{
		scanner: r.scanner, Converter: r.in.NewStack(document{r.scanner, project}, project.Extensions),
		input: r.in, plan: r.plan, settings: r.in.Settings, project: project, vars: vars, blobs: r.result.Blobs,
		shared: map[string]bool{}, perTask: map[string]bool{}, perService: map[string]manifest.Volume{},
		used: map[string]bool{}, committed: map[[2]string]bool{}, relative: map[[2]string]string{},
	}
}

// part is one Compose service during the conversion. Its service has exactly one container at first.
type part struct {
	service   manifest.Service //inplace:ok it is being built, and nothing else has it yet
	join      string           // the service whose network it shares; it becomes a container of that service's tasks
	compose   types.ServiceConfig
	extension *extension.Service
}

// convertStack fills c.Out. It returns false if a limit or cancellation stopped it.
func (c *converter) convertStack() bool {
	c.volumes()
	c.networks()
	c.secrets()
	parts := map[string]*part{}
	for _, name := range sortedKeys(c.project.Services) {
		p := c.convertService(c.project.Services[name])
		if c.Stopped() {
			return false
		}
		parts[name] = p
	}
	c.links(parts)
	built := c.builds(parts)
	c.resolveSharing(parts)
	c.join(parts)
	c.addSteps(parts, built)
	c.checkIsolatedNetworks(parts)
	awaited := findAwaited(parts)
	c.Out.Services = slices.Grow(c.Out.Services, len(parts)) // spare capacity would stay in the render cache
	for _, name := range sortedKeys(parts) {
		if parts[name].join == "" {
			c.Out.Services = append(c.Out.Services, parts[name].service)
		}
	}
	c.Finish(awaited, c.former)
	if len(c.Out.Services) == 0 {
		c.Add(manifest.Notice, "stack-empty", c.Out.Origins[""], "",
			"the stack has no enabled services%s", c.describeDisabledProfiles())
	}
	c.Out.Networks = slices.DeleteFunc(c.Out.Networks, func(n manifest.Network) bool { return !c.used[n.Name] })
	c.Taint.Mark(c.Out)
	c.CheckScrapeLabels()
	c.declareSubnets()
	c.checkSeeds()
	c.recordUnsetVariables()
	c.recordComposeGaps()
	sealer := stackvalues.Sealer{
		Resolver: c.Resolver, Out: c.Out, Blobs: c.blobs, KeepEncrypted: c.plan.Entry.KeepEncrypted,
		SecretFile: func(key string) (string, bool) { return c.Tree.Rel(c.project.Secrets[key].File) },
	}
	sealer.Seal()
	c.markWorkCopies() // after Finish, like the next steps, so that an upgrade does not run the hooks again
	c.nestWrittenPaths()
	c.recordFilledPaths()
	c.supplyFiles(&sealer)
	c.runJobsOnce()
	c.applyDefaultOrder()
	c.ApplyDefaultBackup()
	c.markContainerFiles(parts)
	c.bridgePools()
	c.CheckRouteSecrets()
	c.noteUnawaitedMigrations()
	return true
}

// findAwaited returns the services that others wait for to complete and that can be jobs. That is how Compose files
// express a migration. As a long-running service, it would be rolled back on failure while its dependents are not.
func findAwaited(parts map[string]*part) map[string]bool {
	out := map[string]bool{}
	for _, p := range parts {
		for _, d := range p.service.DependsOn {
			on, ok := parts[d.Service]
			if !ok || d.Condition != manifest.Completed || on.compose.Deploy != nil && on.compose.Deploy.Mode != "" {
				continue
			}
			s := &on.service
			isLongRunning := s.FixedAddress() || s.Stateful || s.Autoscale != nil ||
				len(s.Canary) > 0 || s.BlueGreen != nil
			out[s.Name] = !s.Job() && !isLongRunning && s.Restart.Condition != manifest.RestartAny
		}
	}
	return out
}

// runJobsOnce gives scheduled jobs and those under depends_on the default of Docker Compose, instead of Swarm's retries.
// A migration or a mailing that has failed halfway may do damage if it is repeated.
func (c *converter) runJobsOnce() {
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		in := c.project.Services[s.Name]
		hasPolicy := in.Restart != "" || in.Deploy != nil && in.Deploy.RestartPolicy != nil
		if !hasPolicy && (s.Schedule != nil || s.Job() && c.isAwaited(s.Name)) {
			s.Restart = manifest.RestartPolicy{Condition: manifest.RestartNever}
		}
	}
}

// isAwaited reports whether another service waits until this one has completed.
func (c *converter) isAwaited(name string) bool {
	for dependent := range c.project.Services {
		if c.project.Services[dependent].DependsOn[name].Condition == string(manifest.Completed) {
			return true
		}
	}
	return false
}

// describeDisabledProfiles names the profiles that would enable services.
func (c *converter) describeDisabledProfiles() string {
	var names []string
	for _, s := range c.project.DisabledServices {
		names = append(names, s.Profiles...)
	}
	if len(names) == 0 {
		return ""
	}
	return "; disabled profiles: " + strings.Join(sorted(names), ", ") +
		"; enable one under profiles: in " + settings.FileName
}

func sorted(names []string) []string {
	out := slices.Clone(names)
	slices.Sort(out)
	return slices.Compact(out)
}

// sortedKeys lists the keys of a map in order.
func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

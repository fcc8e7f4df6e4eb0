package compat

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// UnsupportedKey returns a key that needs a newer log format, and the stack or service that uses it. The lists
// below end with format 6. Later fields are found by their `since` tags; only a new value of an old field needs a line.
func UnsupportedKey(spec *manifest.Stack, format int) (who, key string) {
	type use struct {
		key  string
		used bool
	}
	first := func(since int, all ...use) string {
		if i := slices.IndexFunc(all, func(u use) bool { return u.used }); since > format && i >= 0 {
			return all[i].key
		}
		return ""
	}
	if key = first(3, use{"x-gitops: approval", spec.Approval}, use{
		"x-gitops: windows",
		len(spec.Windows) > 0,
	}, use{"x-gitops: hooks", spec.Hooks != nil}); key != "" {
		return spec.Name, key
	}
	if key = first(state.RouteRulesFormat, use{"x-gitops: accessRules", len(spec.AccessRules) > 0}); key != "" {
		return spec.Name, key
	}
	for i := range spec.Services {
		s := &spec.Services[i]
		some := func(has func(manifest.Container) bool) bool { return slices.ContainsFunc(s.Containers, has) }
		key = cmp.Or(
			newerContainerKey(s, format),
			newerComposeKey(spec, s, format),
			first(3, use{"x-gitops: rollout", len(s.Canary) > 0 || s.BlueGreen != nil ||
				s.RolloutDeadline > 0}, use{"x-gitops: stateful", s.Stateful},
				use{"x-gitops: schedule", s.Schedule != nil}, use{
					"x-gitops: job",
					s.JobLimit != manifest.JobLimit{},
				}, use{"x-gitops: autoscale", s.Autoscale != nil},
				use{"x-gitops: disruption", s.Disruption != manifest.Disruption{}}, use{
					"x-gitops: drain",
					len(s.Drain.Command) > 0,
				},
				use{"x-gitops: readiness", some(func(c manifest.Container) bool { return c.Readiness != nil })},
				use{"x-gitops: init", some(func(c manifest.Container) bool { return c.InitContainer })}),
			first(5, use{"x-gitops: route", len(s.Routes) > 0}),
			first(state.RouteRulesFormat, use{"x-gitops: scaleToZero", s.Sleep != nil},
				use{"a newer route key, such as access", slices.ContainsFunc(s.Routes, isExtendedRoute)}),
			first(state.PodFormat, use{"Kubernetes objects or a constraint with in", s.UsesPodFeatures()}),
			first(state.ProgramFormat, use{"image: scratch, a template, a dynamic port or a gang", s.UsesProgramFeatures()}),
			first(state.AffinityFormat, use{"x-gitops: affinity", len(s.Placement.Affinity) > 0},
				use{"x-gitops: antiAffinity", len(s.Placement.AntiAffinity) > 0}),
			first(state.VolumePluginFormat,
				use{"a volume plugin", slices.ContainsFunc(spec.Volumes, manifest.Volume.IsPlugin)}),
			first(state.StoresFormat,
				use{"identityTokens", some(func(c manifest.Container) bool { return len(c.Identity) > 0 })}),
			first(state.CausesFormat, use{"a node's architecture or meta data", some(manifest.UsesNodeFields)},
				use{"L in a cron expression", s.Schedule != nil && hasLastDay(s.Schedule.Cron)}),
			first(state.StandbyFormat, use{"x-gitops: standby", s.Standby != nil}),
			first(5, use{"x-gitops: backup", s.Backup != nil}),
			first(state.RehearsalFormat, use{"x-gitops: backup: verify", s.Backup != nil && s.Backup.Verify != nil}),
			first(5, use{"sealed variables", some(manifest.HasSealedValues)}),
			first(5, use{"the read-only Docker API", s.UsesDockerAPI()}),
			first(5, use{"x-gitops: allow", s.Allow != nil}, use{"tokenSecret or caSecret", s.HasQueryAuth()},
				use{"driver: macvlan", slices.ContainsFunc(spec.Networks, isMacvlan)},
				use{"x-gitops: srv", len(s.SRV) > 0}),
			first(4, use{"x-gitops: stateful: partition", s.Partition > 0}, use{
				"x-gitops: autoscale: requests",
				s.Autoscale != nil &&
					slices.ContainsFunc(s.Autoscale.Metrics, func(m manifest.ScaleMetric) bool {
						return m.Resource == manifest.ResourceRequests
					}),
			},
				use{"depends_on between containers of one task", some(func(c manifest.Container) bool {
					return len(c.DependsOn) > 0
				})}),
			first(5, use{"x-gitops: shareData", s.ShareData}, use{"x-gitops: restartUnhealthy", s.KeepUnhealthy}))
		if key = cmp.Or(key, state.NewerField(s, format)); key != "" {
			return s.Name, key
		}
	}
	if key = state.NewerField(spec, format); key != "" {
		return spec.Name, key
	}
	return "", ""
}

// newerContainerKey returns a container key of the service that the log format lacks, or "".
func newerContainerKey(s *manifest.Service, format int) string {
	for i := 0; format < state.RecordsFormat && i < len(s.Containers); i++ {
		switch c := &s.Containers[i]; {
		case c.IsBuilt():
			return "build"
		case len(c.PostStart)+len(c.PreStop) > 0:
			return "post_start or pre_stop"
		case len(c.Joins()) > 0 || c.SharesIPC:
			return "volumes_from or a shared pid or ipc namespace"
		case len(c.CDIDevices) > 0:
			return "a CDI device"
		case c.ReloadSignal != "":
			return "x-gitops: reload"
		}
	}
	return ""
}

// newerComposeKey returns a Compose key of the service that the log format lacks, or "".
func newerComposeKey(stack *manifest.Stack, s *manifest.Service, format int) string {
	if format >= state.ComposeKeysFormat {
		return ""
	}
	own := manifest.Stack{Networks: stack.Networks, Services: []manifest.Service{*s}}
	if _, keys := withoutLateKeys(&own); len(keys) > 0 {
		return keys[0]
	}
	hasAddresses := func(at manifest.Attachment) bool { return at.IPv6 != "" || at.LinkLocal != nil }
	hasProcessKeys := func(c manifest.Container) bool { return c.UTS+c.CgroupNS != "" || c.Umask != nil }
	switch {
	case slices.ContainsFunc(s.Networks, hasAddresses):
		return "ipv6_address or link_local_ips"
	case slices.ContainsFunc(s.Containers, hasProcessKeys):
		return "uts, cgroup or umask"
	}
	return ""
}

func isExtendedRoute(r manifest.Route) bool { return r.IsExtended() }

func isMacvlan(n manifest.Network) bool { return n.Macvlan != nil }

// hasLastDay reports whether a cron expression has an L in its day or weekday.
func hasLastDay(line string) bool {
	fields := strings.Fields(strings.ToUpper(line))
	return len(fields) == 5 && strings.Contains(fields[2]+fields[4], "L")
}

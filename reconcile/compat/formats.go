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
	key = firstUnsupported(format, []keyUse{
		{state.MachinesFormat, "nodes: in gitops.yaml", spec.Node != ""},
		{3, "x-gitops: approval", spec.Approval},
		{3, "x-gitops: windows", len(spec.Windows) > 0},
		{3, "x-gitops: hooks", spec.Hooks != nil},
		{state.RouteRulesFormat, "x-gitops: accessRules", len(spec.AccessRules) > 0},
	})
	if key != "" {
		return spec.Name, key
	}
	for i := 0; format < state.Format && i < len(spec.Services); i++ {
		s := &spec.Services[i]
		if key = cmp.Or(firstUnsupported(format, keysOf(spec, s)), state.NewerField(s, format)); key != "" {
			return s.Name, key
		}
	}
	if key = state.NewerField(spec, format); key != "" {
		return spec.Name, key
	}
	return "", ""
}

// keyUse is a key with the first log format that has it.
type keyUse struct {
	since  int
	key    string
	isUsed bool
}

func firstUnsupported(format int, uses []keyUse) string {
	for _, u := range uses {
		if u.isUsed && u.since > format {
			return u.key
		}
	}
	return ""
}

func keysOf(stack *manifest.Stack, s *manifest.Service) []keyUse {
	type container = manifest.Container
	some := func(has func(container) bool) bool { return slices.ContainsFunc(s.Containers, has) }
	joins := func(c container) bool { return len(c.Joins()) > 0 || c.SharesIPC }
	hasProcessKeys := func(c container) bool { return c.UTS+c.CgroupNS != "" || c.Umask != nil }
	hasAddresses := func(at manifest.Attachment) bool { return at.IPv6 != "" || at.LinkLocal != nil }
	countsRequests := func(m manifest.ScaleMetric) bool { return m.Resource == manifest.ResourceRequests }
	_, lateKeys := withoutLateKeys(&manifest.Stack{Networks: stack.Networks, Services: []manifest.Service{*s}})
	return []keyUse{
		{state.RecordsFormat, "build", some(func(c container) bool { return c.IsBuilt() })},
		{state.RecordsFormat, "post_start or pre_stop", some(func(c container) bool { return len(c.PostStart)+len(c.PreStop) > 0 })},
		{state.RecordsFormat, "volumes_from or a shared pid or ipc namespace", some(joins)},
		{state.RecordsFormat, "a CDI device", some(func(c container) bool { return len(c.CDIDevices) > 0 })},
		{state.RecordsFormat, "x-gitops: reload", some(func(c container) bool { return c.ReloadSignal != "" })},
		{state.ComposeKeysFormat, cmp.Or(lateKeys...), len(lateKeys) > 0},
		{state.ComposeKeysFormat, "ipv6_address or link_local_ips", slices.ContainsFunc(s.Networks, hasAddresses)},
		{state.ComposeKeysFormat, "uts, cgroup or umask", some(hasProcessKeys)},
		{3, "x-gitops: rollout", len(s.Canary) > 0 || s.BlueGreen != nil || s.RolloutDeadline > 0},
		{3, "x-gitops: stateful", s.Stateful},
		{3, "x-gitops: schedule", s.Schedule != nil},
		{3, "x-gitops: job", s.JobLimit != manifest.JobLimit{}},
		{3, "x-gitops: autoscale", s.Autoscale != nil},
		{3, "x-gitops: disruption", s.Disruption != manifest.Disruption{}},
		{3, "x-gitops: drain", len(s.Drain.Command) > 0},
		{3, "x-gitops: readiness", some(func(c container) bool { return c.Readiness != nil })},
		{3, "x-gitops: init", some(func(c container) bool { return c.InitContainer })},
		{5, "x-gitops: route", len(s.Routes) > 0},
		{state.RouteRulesFormat, "x-gitops: scaleToZero", s.Sleep != nil},
		{state.RouteRulesFormat, "a newer route key, such as access", slices.ContainsFunc(s.Routes, isExtendedRoute)},
		{state.PodFormat, "Kubernetes objects or a constraint with in", s.UsesPodFeatures()},
		{state.ProgramFormat, "image: scratch, a template, a dynamic port or a gang", s.UsesProgramFeatures()},
		{state.AffinityFormat, "x-gitops: affinity", len(s.Placement.Affinity) > 0},
		{state.AffinityFormat, "x-gitops: antiAffinity", len(s.Placement.AntiAffinity) > 0},
		{state.VolumePluginFormat, "a volume plugin", slices.ContainsFunc(stack.Volumes, manifest.Volume.IsPlugin)},
		{state.StoresFormat, "identityTokens", some(func(c container) bool { return len(c.Identity) > 0 })},
		{state.CausesFormat, "a node's architecture or meta data", some(manifest.UsesNodeFields)},
		{state.CausesFormat, "L in a cron expression", s.Schedule != nil && hasLastDay(s.Schedule.Cron)},
		{state.StandbyFormat, "x-gitops: standby", s.Standby != nil},
		{5, "x-gitops: backup", s.Backup != nil},
		{state.RehearsalFormat, "x-gitops: backup: verify", s.Backup != nil && s.Backup.Verify != nil},
		{5, "sealed variables", some(manifest.HasSealedValues)},
		{5, "the read-only Docker API", s.UsesDockerAPI()},
		{5, "x-gitops: allow", s.Allow != nil},
		{5, "tokenSecret or caSecret", s.HasQueryAuth()},
		{5, "driver: macvlan", slices.ContainsFunc(stack.Networks, isMacvlan)},
		{5, "x-gitops: srv", len(s.SRV) > 0},
		{4, "x-gitops: stateful: partition", s.Partition > 0},
		{4, "x-gitops: autoscale: requests", s.Autoscale != nil && slices.ContainsFunc(s.Autoscale.Metrics, countsRequests)},
		{4, "depends_on between containers of one task", some(func(c container) bool { return len(c.DependsOn) > 0 })},
		{5, "x-gitops: shareData", s.ShareData},
		{5, "x-gitops: restartUnhealthy", s.KeepUnhealthy},
	}
}

func isExtendedRoute(r manifest.Route) bool { return r.IsExtended() }

func isMacvlan(n manifest.Network) bool { return n.Macvlan != nil }

// hasLastDay reports whether a cron expression has an L in its day or weekday.
func hasLastDay(line string) bool {
	fields := strings.Fields(strings.ToUpper(line))
	return len(fields) == 5 && strings.Contains(fields[2]+fields[4], "L")
}

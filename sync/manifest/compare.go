package manifest

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"strings"
)

// Effect is what a change of a service means for its running tasks.
type Effect int

// The effects, from the smallest to the largest.
const (
	Same    Effect = iota // nothing to do
	InPlace               // the running task is changed; nothing restarts
	Replace               // each task is replaced by a new one
)

func (e Effect) String() string { return [...]string{"same", "in-place", "replace"}[e] }

// Change is one field that differs between two specs.
type Change struct {
	Path   string `json:"path"`          // such as containers[web].resources.memory
	Old    string `json:"old,omitempty"` // JSON of the value; empty = unset
	New    string `json:"new,omitempty"`
	Effect Effect `json:"effect"`
	// Diff is a unified diff of the mounted files whose digest changed, with secrets masked. Only plans set it.
	Diff string `json:"diff,omitempty"`
}

// inPlacePaths lists the paths whose change needs no new task. `[]` stands for any element, and a path covers
// everything below it.
//
// The leader applies replicas, policies and placement. The agent applies ports, aliases and the timing of health
// checks. The kernel applies limits to a running cgroup.
//
// The test of a health check is not listed: a wrong one would fail all running tasks at once, so it is tried on a new
// task. The same goes for less memory; see lowersMemoryLimit. A cpuset may name CPUs that the node lacks, and the CPU
// shares of a running cgroup cannot be unset.
var inPlacePaths = []string{
	"backup", "skipsCheckpoints", "standby", "kind", "definition", "dns.aliases", "containers[].mustComplete",
	"replicas", "update", "rollback", "canary", "blueGreen", "restart", "placement", "labels", "stopGrace", "dependsOn",
	"ports", "endpoint", "disconnect", "jobLimit", "stateful", "partition", "autoscale", "disruption", "drain",
	"rolloutDeadline", "checks", "appProtocols", "containers[].reloadCheck", "node", "clusterWide", "project",
	"shareData", "containerFiles", "keepUnhealthy", "ignoresAnswers", "ignoredHosts", "sensitive", "networks[].aliases",
	"containers[].health.interval", "containers[].health.timeout", "containers[].health.startPeriod",
	"containers[].health.startInterval", "containers[].health.retries",
	"frontends", "routes", "sleep", "containers[].probe.timing", "containers[].readiness.timing", "containers[].pullPolicy",
	"networks[].omitsName", "containers[].dependsOn", "restartUnhealthy", "skipsPolling", "rollsBackAlone",
	"containers[].restart", "allow", "srv", "containers[].logging.sink", "refusesOnUpdate",
	"containers[].resources.memory", "containers[].resources.memorySwap", "containers[].resources.cpu",
	"containers[].resources.pids", "containers[].resources.reserveMemory", "containers[].resources.reserveCPU",
	"containers[].resources.generic", "containers[].preStop", "containers[].stopDelay", "containers[].nextImageDigest",
}

// inertKeys are the fields of a service that only say how it is updated, watched or backed up.
var inertKeys = []string{
	"backup", "skipsCheckpoints", "standby", "update", "rollback", "canary", "blueGreen", "rolloutDeadline", "checks",
	"disruption", "ignoresAnswers", "ignoredHosts", "skipsPolling", "rollsBackAlone", "refusesOnUpdate", "sensitive",
}

// RunsAlike reports whether two specs have the same tasks, mounted files, limits and routes.
func RunsAlike(old, new *Service) bool {
	_, changes := Compare(old, new)
	return !slices.ContainsFunc(changes, func(c Change) bool {
		return !slices.Contains(inertKeys, c.Path[:strings.IndexAny(c.Path+".", ".[")])
	})
}

// Compare returns the largest effect of the changes from old to new, and the changed fields in path order. It omits the
// replicas of an autoscaled service, which are only its initial size. Values that either spec marks as sensitive are
// masked.
func Compare(old, new *Service) (Effect, []Change) {
	a, b := Canonical(old), Canonical(new)
	if bytes.Equal(a, b) {
		return Same, nil
	}
	var changes []Change
	diffValues(&changes, "", decodeHidden(a, old, new), decodeHidden(b, old, new))
	seeds := map[string]bool{}
	for container, target := range ChangedSeeds(old, new) {
		mount := "containers[" + container + "].mounts[" + target + "]"
		seeds[mount+".digest"], seeds[mount+".mode"] = true, true
	}
	if c, ok := networkOrderChange(old.Networks, new.Networks); ok {
		at := slices.IndexFunc(changes, func(d Change) bool { return d.Path > c.Path })
		if at < 0 {
			at = len(changes)
		}
		changes = slices.Insert(changes, at, c)
	}
	effect, reloaded := Same, reloadedPaths(new)
	for i := range changes {
		changes[i].Effect = effectAt(changes[i].Path)
		switch job := new.Job(); {
		case new.IsSameJob(old):
			changes[i].Effect = InPlace
		case strings.HasSuffix(changes[i].Path, "].mustExist") && new.IsPod(): // the StatefulSet was scaled
			changes[i].Effect = InPlace
		case seeds[changes[i].Path]: // a seed is copied only once
			changes[i].Effect = InPlace
		case reloaded[changes[i].Path], changesLiveTemplate(new, changes[i].Path):
			changes[i].Effect = InPlace
		case lowersMemoryLimit(changes[i]) && !job:
			changes[i].Effect = Replace
		// A changed limit does not rerun a job.
		case job && (strings.HasSuffix(changes[i].Path, ".resources.cpuShares") ||
			strings.HasSuffix(changes[i].Path, ".resources.cpuset")):
			changes[i].Effect = InPlace
		case job && strings.HasSuffix(changes[i].Path, "].nomad"): // nor do other rules for a template that is the same
			changes[i].Effect = InPlace
		case changes[i].Path == "mode" && canFinish(old) && canFinish(new): // the existing task counts as the job's run
			changes[i].Effect = InPlace
		}
		effect = max(effect, changes[i].Effect)
	}
	if new.Autoscale != nil {
		changes = slices.DeleteFunc(changes, func(c Change) bool { return c.Path == "replicas" })
	}
	return effect, slices.DeleteFunc(changes, func(c Change) bool { return strings.HasPrefix(c.Path, "sensitive") })
}

// MovedMounts yields the former and the new path of the writable data that a service mounts elsewhere than before, where
// no mount has taken its place.
func MovedMounts(old, next *Service) iter.Seq2[string, string] {
	var mounts []Mount
	for i := range next.Containers {
		mounts = append(mounts, next.Containers[i].Mounts...)
	}
	return func(yield func(string, string) bool) {
		for i := range old.Containers {
			for _, was := range old.Containers[i].Mounts {
				isData := (was.Local() || was.Shared || was.Checkout) && !was.ReadOnly && was.Source != ""
				at := slices.IndexFunc(mounts, func(m Mount) bool { return m.Kind == was.Kind && m.Source == was.Source })
				isCovered := slices.ContainsFunc(mounts, func(m Mount) bool { return IsWithin(was.Target, m.Target) })
				if isData && at >= 0 && !isCovered && !yield(was.Target, mounts[at].Target) {
					return
				}
			}
		}
	}
}

// ChangedSeeds yields the container and target of each seeded mount whose files differ between two specs.
func ChangedSeeds(old, new *Service) iter.Seq2[string, string] {
	return func(yield func(container, target string) bool) {
		seeds := map[[3]string]Mount{}
		for i := range old.Containers {
			for _, m := range old.Containers[i].Mounts {
				if m.Seed {
					seeds[[3]string{old.Containers[i].Name, m.Source, m.Target}] = m
				}
			}
		}
		for i := range new.Containers {
			c := &new.Containers[i]
			for _, m := range c.Mounts {
				was, seeded := seeds[[3]string{c.Name, m.Source, m.Target}]
				differs := was.Digest != m.Digest || was.Mode != m.Mode
				if changed := seeded && m.Seed && differs; changed && !yield(c.Name, m.Target) {
					return
				}
			}
		}
	}
}

// canFinish reports whether the tasks of a service may exit for good, whether or not it is declared as a job.
func canFinish(s *Service) bool {
	return s.Mode == ReplicatedJob || s.Mode == Replicated && s.Restart.Condition != RestartAny
}

// networkOrderChange reports whether the same networks are in another order. Lists are compared by name, which would
// miss this, but the first network provides a task's default route.
func networkOrderChange(old, new []Attachment) (Change, bool) {
	names := func(list []Attachment) []string {
		out := make([]string, len(list))
		for i, a := range list {
			out[i] = a.Network
		}
		return out
	}
	was, now := names(old), names(new)
	c := Change{Path: "networks", Old: jsonText(was), New: jsonText(now)}
	return c,
		!slices.Equal(was, now) && slices.Equal(slices.Sorted(slices.Values(was)), slices.Sorted(slices.Values(now)))
}

// EffectOf returns the effect that Compare finds. It skips the other fields if a container has another image or
// environment, as after most commits.
func EffectOf(old, new *Service) Effect {
	if len(old.Containers) == len(new.Containers) && !new.IsSameJob(old) {
		for i := range new.Containers {
			a, b := &old.Containers[i], &new.Containers[i]
			if a.Name == b.Name && (a.Image != b.Image || !maps.Equal(a.Env, b.Env)) {
				return Replace
			}
		}
	}
	effect, _ := Compare(old, new)
	return effect
}

// lowersMemoryLimit reports whether a change lets a container use less memory. With cgroup v2, the kernel kills a
// container that already uses more.
func lowersMemoryLimit(c Change) bool {
	amount := func(text string) (b Bytes) { // 0 = unset, -1 = unlimited
		_ = b.UnmarshalText([]byte(strings.Trim(text, `"`))) // leaves 0 if the text is not a size
		return b
	}
	old, now := amount(c.Old), amount(c.New)
	switch {
	case strings.HasSuffix(c.Path, ".resources.memory"):
		return now > 0 && (old <= 0 || now < old)
	case strings.HasSuffix(c.Path, ".resources.memorySwap"): // unset means twice the memory limit
		return now >= 0 && (old <= 0 || now < old)
	}
	return false
}

func effectAt(path string) Effect {
	var b strings.Builder
	for in, i := false, 0; i < len(path); i++ {
		switch c := path[i]; {
		case c == '[':
			in = true
			b.WriteString("[]")
		case c == ']':
			in = false
		case !in:
			b.WriteByte(c)
		}
	}
	p := b.String()
	for _, q := range inPlacePaths {
		if p == q || strings.HasPrefix(p, q) && (p[len(q)] == '.' || p[len(q)] == '[') {
			return InPlace
		}
	}
	return Replace
}

package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Canonical is the one byte form of an object of this package: JSON with sorted keys, unset fields left out, no HTML escapes.
// It panics on a type that JSON can't hold, which none here is.
func Canonical(v any) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		panic(fmt.Sprintf("manifest: encode %T: %v", v, err))
	}
	return bytes.TrimRight(b.Bytes(), "\n")
}

// Hash identifies an object: the SHA-256 of its canonical form, in hex.
func Hash(v any) string {
	sum := sha256.Sum256(Canonical(v))
	return hex.EncodeToString(sum[:])
}

// Effect is what a change of a service means for the tasks that run.
type Effect int

// The effects, least first.
const (
	Same    Effect = iota // nothing to do
	InPlace               // the running task is changed; nothing restarts
	Replace               // each task is replaced by a new one
)

func (e Effect) String() string { return [...]string{"same", "in-place", "replace"}[e] }

// Change is one field that differs between two specs.
type Change struct {
	Path   string `json:"path"`          // as containers[web].resources.memory
	Old    string `json:"old,omitempty"` // JSON of the value; empty = unset
	New    string `json:"new,omitempty"`
	Effect Effect `json:"effect"`
}

// inPlace lists the paths whose change needs no new task. `[]` stands for any element. A path covers all below it.
// Replicas, the policies and placement are the orchestrator's; ports, aliases and the pace of health checks are the agent's; limits are the kernel's
// and can be set on a running cgroup. What a health check asks is tried on a new task: set on those that run, one that is wrong would end them all at once. So would
// less memory than they use: see lessMemory. A cpuset may name cores that a node has not, and no shares are not what a running cgroup can be given.
var inPlace = []string{
	"backup",
	"replicas", "update", "rollback", "canary", "blueGreen", "restart", "placement", "labels", "stopGrace", "dependsOn", "ports", "endpoint", "disconnect", "jobLimit", "stateful", "partition", "autoscale", "disruption", "drain", "rolloutDeadline",
	"shareData", "keepUnhealthy", "sensitive", "networks[].aliases",
	"containers[].health.interval", "containers[].health.timeout", "containers[].health.startPeriod", "containers[].health.startInterval", "containers[].health.retries",
	"routes", "containers[].probe.timing", "containers[].readiness.timing", "containers[].pullPolicy", "containers[].dependsOn",
	"allow", "srv", "containers[].logging.sink",
	"containers[].resources.memory", "containers[].resources.memorySwap", "containers[].resources.cpu",
	"containers[].resources.pids", "containers[].resources.reserveMemory", "containers[].resources.reserveCPU",
	"containers[].resources.generic", "containers[].preStop",
}

// Compare says field by field what changed from old to new, in the order of the paths, and the greatest effect among them. The replicas of what is scaled by itself are not among
// the fields: they are only the number to begin with. Values that either spec marks as sensitive are masked.
func Compare(old, new *Service) (Effect, []Change) {
	a, b := Canonical(old), Canonical(new)
	if bytes.Equal(a, b) {
		return Same, nil
	}
	var changes []Change
	walk(&changes, "", decodeHidden(a, old, new), decodeHidden(b, old, new))
	seeds := map[string]bool{}
	for container, target := range ChangedSeeds(old, new) {
		mount := "containers[" + container + "].mounts[" + target + "]"
		seeds[mount+".digest"], seeds[mount+".mode"] = true, true
	}
	if c, ok := reordered(old.Networks, new.Networks); ok {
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
		case seeds[changes[i].Path]: // a seed is copied only once
			changes[i].Effect = InPlace
		case reloaded[changes[i].Path]:
			changes[i].Effect = InPlace
		case lessMemory(changes[i]) && !job:
			changes[i].Effect = Replace
		case job && (strings.HasSuffix(changes[i].Path, ".resources.cpuShares") || strings.HasSuffix(changes[i].Path, ".resources.cpuset")): // no job runs again for a limit
			changes[i].Effect = InPlace
		case changes[i].Path == "mode" && endsOnce(old) && endsOnce(new): // what ran, or runs, is its run
			changes[i].Effect = InPlace
		}
		effect = max(effect, changes[i].Effect)
	}
	if new.Autoscale != nil {
		changes = slices.DeleteFunc(changes, func(c Change) bool { return c.Path == "replicas" })
	}
	return effect, slices.DeleteFunc(changes, func(c Change) bool { return strings.HasPrefix(c.Path, "sensitive") })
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

// endsOnce says whether the tasks of a service may end for good, be it called a job or not.
func endsOnce(s *Service) bool {
	return s.Mode == ReplicatedJob || s.Mode == Replicated && s.Restart.Condition != RestartAny
}

// reordered tells of networks that are the same in another order. Fields matches them by their names, but the first one gives a task its default route.
func reordered(old, new []Attachment) (Change, bool) {
	names := func(list []Attachment) []string {
		out := make([]string, len(list))
		for i, a := range list {
			out[i] = a.Network
		}
		return out
	}
	was, now := names(old), names(new)
	c := Change{Path: "networks", Old: text(was), New: text(now)}
	return c, !slices.Equal(was, now) && slices.Equal(slices.Sorted(slices.Values(was)), slices.Sorted(slices.Values(now)))
}

// EffectOf is the effect that Compare finds. Where a container has another image or environment, as after most commits, it does not look at the other fields.
func EffectOf(old, new *Service) Effect {
	if len(old.Containers) == len(new.Containers) {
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

// lessMemory says whether a container may use less after a change than before it. With cgroup v2 the kernel kills what has more by then.
func lessMemory(c Change) bool {
	amount := func(text string) (b Bytes) { // 0 = unset, -1 = none
		_ = b.UnmarshalText([]byte(strings.Trim(text, `"`))) // 0 where it is no amount
		return b
	}
	old, now := amount(c.Old), amount(c.New)
	switch {
	case strings.HasSuffix(c.Path, ".resources.memory"):
		return now > 0 && (old <= 0 || now < old)
	case strings.HasSuffix(c.Path, ".resources.memorySwap"): // unset is twice the memory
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
	for _, q := range inPlace {
		if p == q || strings.HasPrefix(p, q) && (p[len(q)] == '.' || p[len(q)] == '[') {
			return InPlace
		}
	}
	return Replace
}

// Fields compares two JSON objects field by field. Elements of lists are matched by the field that names them (name, target, network,
// service, secret), else by position.
func Fields(old, new []byte) []Change {
	var out []Change
	walk(&out, "", decode(old), decode(new))
	return out
}

func decode(b []byte) any {
	if len(b) == 0 {
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		panic(fmt.Sprintf("manifest: compare invalid JSON: %v", err))
	}
	return v
}

func walk(out *[]Change, path string, a, b any) {
	if am, ok := a.(map[string]any); ok {
		if bm, ok := b.(map[string]any); ok {
			join(out, path, am, bm, func(k string) string {
				if path == "" {
					return k
				}
				return path + "." + k
			})
			return
		}
	}
	if al, ok := a.([]any); ok {
		if bl, ok := b.([]any); ok {
			am, bm := keyed(al, bl)
			if strings.HasSuffix(path, "autoscale.metrics") { // their target is a number to come to, and no name
				am, bm = byIndex(al), byIndex(bl)
			}
			at, from := func(k string) string { return path + "[" + k + "]" }, len(*out)
			join(out, path, am, bm, at)
			if len(*out) == from {
				return
			}
			for _, n := range slices.Concat(SecretArguments(al), SecretArguments(bl)) {
				if i := slices.IndexFunc((*out)[from:], func(c Change) bool { return c.Path == at(strconv.Itoa(n)) }); i >= 0 {
					(*out)[from+i] = (*out)[from+i].hide()
				}
			}
			return
		}
	}
	secret, isHidden := a.(hidden)
	if as, bs := text(a), text(b); as != bs || (isHidden && b != secret) {
		*out = append(*out, Change{Path: path, Old: as, New: bs})
	}
}

// SecretArguments finds the arguments that follow a flag with a secret's name, as in ["--requirepass", VALUE].
func SecretArguments(list []any) []int {
	var out []int
	for i := 1; i < len(list); i++ {
		flag, _ := list[i-1].(string)
		value, _ := list[i].(string)
		if strings.HasPrefix(flag, "-") && !strings.HasPrefix(value, "-") && isSecretName(flag) {
			out = append(out, i)
		}
	}
	return out
}

func join(out *[]Change, path string, a, b map[string]any, at func(string) string) {
	keys := slices.Sorted(maps.Keys(a))
	for _, k := range slices.Sorted(maps.Keys(b)) {
		if _, both := a[k]; !both {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	for _, k := range keys {
		av, inA := a[k]
		bv, inB := b[k]
		if inA && inB {
			walk(out, at(k), av, bv)
			continue
		}
		*out = append(*out, Change{Path: at(k), Old: text(av), New: text(bv)})
	}
}

// identity lists the fields that name an element of a list, in order of preference.
var identity = []string{"name", "target", "network", "service", "secret"}

// keyed turns two lists into maps with matching keys: by identity where all elements of both have the same one and no two share it.
func keyed(a, b []any) (map[string]any, map[string]any) {
	for _, id := range identity {
		am, okA := byField(a, id)
		bm, okB := byField(b, id)
		if okA && okB {
			return am, bm
		}
	}
	return byIndex(a), byIndex(b)
}

func byField(list []any, id string) (map[string]any, bool) {
	m := make(map[string]any, len(list))
	for _, e := range list {
		o, ok := e.(map[string]any)
		if !ok {
			return nil, false
		}
		key := text(o[id])
		if s, isString := o[id].(string); isString {
			key = s
		}
		if _, twice := m[key]; key == "" || twice {
			return nil, false
		}
		m[key] = e
	}
	return m, true
}

func byIndex(list []any) map[string]any {
	m := make(map[string]any, len(list))
	for i, e := range list {
		m[strconv.Itoa(i)] = e
	}
	return m
}

func text(v any) string {
	if v == nil {
		return ""
	}
	return string(Canonical(v))
}

package manifest_test

import (
	"bytes"
	"encoding"
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// service draws a resolved service with fields of every sort that Compare treats in its own way.
func service(t *rapid.T) *manifest.Service {
	small := rapid.IntRange(0, 3)
	word := rapid.SampledFrom([]string{"", "a", "b"})
	s := &manifest.Service{
		Name: "web", Replicas: small.Draw(t, "replicas"), Hostname: word.Draw(t, "hostname"),
		Labels: rapid.MapOfN(rapid.SampledFrom([]string{"x", "y"}), word, 0, 2).Draw(t, "labels"),
	}
	s.Update.Parallelism = small.Draw(t, "parallelism")
	s.Update.StartFirst = rapid.Bool().Draw(t, "startFirst")
	s.Restart.MaxAttempts = small.Draw(t, "maxAttempts")
	for _, name := range []string{"web", "side"}[:rapid.IntRange(1, 2).Draw(t, "containers")] {
		c := manifest.Container{Name: name, Image: rapid.SampledFrom([]string{"i:1", "i:2"}).Draw(t, "image")}
		c.Env = rapid.MapOfN(rapid.SampledFrom([]string{"A", "B", "PASSWORD"}), word, 0, 3).Draw(t, "env")
		c.Resources.Memory = manifest.Bytes(small.Draw(t, "memory")) << 20
		c.Resources.ShmSize = manifest.Bytes(small.Draw(t, "shm"))
		if rapid.Bool().Draw(t, "check") {
			c.Health = &manifest.Health{Test: []string{"CMD", "true"}, Retries: small.Draw(t, "retries")}
		}
		for _, target := range []string{"/a", "/b"}[:rapid.IntRange(0, 2).Draw(t, "mounts")] {
			c.Mounts = append(c.Mounts, manifest.Mount{Kind: manifest.MountVolume, Source: word.Draw(t, "source"), Target: target})
		}
		s.Containers = append(s.Containers, c)
	}
	for _, port := range []uint16{80, 81}[:rapid.IntRange(0, 2).Draw(t, "ports")] {
		s.Ports = append(s.Ports, manifest.Port{Target: port, Published: uint16(small.Draw(t, "published"))})
	}
	for _, name := range rapid.Permutation([]string{"back", "front"}).Draw(t, "networks")[:rapid.IntRange(0, 2).Draw(t, "attached")] {
		at := manifest.Attachment{Network: name}
		if alias := word.Draw(t, "alias"); alias != "" {
			at.Aliases = []string{alias}
		}
		s.Networks = append(s.Networks, at)
	}
	manifest.Resolve(s)
	return s
}

// A service is the same as itself, also after it was written and read.
func TestCompareSame(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := service(t)
		var read manifest.Service
		if err := json.Unmarshal(manifest.Canonical(s), &read); err != nil {
			t.Fatal(err)
		}
		if effect, changes := manifest.Compare(s, &read); effect != manifest.Same || len(changes) > 0 {
			t.Fatalf("%s: %v", effect, changes)
		}
		if manifest.Hash(s) != manifest.Hash(&read) || !bytes.Equal(manifest.Canonical(s), manifest.Canonical(&read)) {
			t.Fatal("another hash after writing and reading")
		}
	})
}

// The effect is same if and only if the hashes are equal; in place if and only if what differs, differs where a running task can be changed, and leaves it the memory that
// it has; and but for that, it is the same both ways.
func TestCompareEffect(t *testing.T) {
	running := func(s *manifest.Service) *manifest.Service {
		cp := *s
		cp.Replicas, cp.Update, cp.Rollback, cp.Restart, cp.Labels, cp.Ports = 0, manifest.UpdatePolicy{}, manifest.UpdatePolicy{}, manifest.RestartPolicy{}, nil, nil
		cp.Networks = slices.Clone(s.Networks)
		for i := range cp.Networks {
			cp.Networks[i].Aliases = nil
		}
		cp.Containers = slices.Clone(s.Containers)
		for i := range cp.Containers {
			cp.Containers[i].Resources.Memory = 0
			if h := cp.Containers[i].Health; h != nil { // only what it asks
				cp.Containers[i].Health = &manifest.Health{Test: h.Test}
			}
		}
		return &cp
	}
	less := func(a, b *manifest.Service) bool { // those with other containers are replaced anyway
		for i := range min(len(a.Containers), len(b.Containers)) {
			if was, is := a.Containers[i].Resources.Memory, b.Containers[i].Resources.Memory; is > 0 && (was == 0 || is < was) {
				return true
			}
		}
		return false
	}
	expect := func(a, b *manifest.Service) manifest.Effect {
		switch {
		case manifest.Hash(a) == manifest.Hash(b):
			return manifest.Same
		case manifest.Hash(running(a)) == manifest.Hash(running(b)) && !less(a, b):
			return manifest.InPlace
		}
		return manifest.Replace
	}
	rapid.Check(t, func(t *rapid.T) {
		a, b := service(t), service(t)
		want := expect(a, b)
		effect, changes := manifest.Compare(a, b)
		back, reverse := manifest.Compare(b, a)
		if effect != want || back != expect(b, a) {
			t.Fatalf("%s, want %s; and back %s, want %s: %v", effect, want, back, expect(b, a), changes)
		}
		if quick := manifest.EffectOf(a, b); quick != want {
			t.Fatalf("EffectOf says %s, Compare %s: %v", quick, want, changes)
		}
		if len(changes) != len(reverse) || (len(changes) == 0) != (want == manifest.Same) {
			t.Fatalf("%v\n%v", changes, reverse)
		}
		for i, c := range changes {
			if c.Old == c.New {
				t.Fatalf("%s differs from itself", c.Path)
			}
			if r := reverse[i]; r.Path != c.Path || r.Old != c.New || r.New != c.Old || r.Effect != c.Effect && !strings.HasSuffix(c.Path, ".memory") {
				t.Fatalf("there %+v, back %+v", c, r)
			}
			if m := c.Mask(); manifest.Sensitive(c.Path) && (strings.Contains(m.Old, `"a"`) || strings.Contains(m.New, `"b"`)) {
				t.Fatalf("%s is told in clear: %+v", c.Path, m)
			}
		}
	})
}

// More memory is given to the tasks that run. Less of it, or of memory and swap together, is tried on new ones.
func TestCompareMemory(t *testing.T) {
	const more, less = manifest.InPlace, manifest.Replace
	for _, c := range []struct {
		memory, swap       manifest.Bytes // of what runs
		newMemory, newSwap manifest.Bytes
		want               manifest.Effect
	}{
		{256 << 20, 0, 512 << 20, 0, more}, {512 << 20, 0, 256 << 20, 0, less},
		{256 << 20, 0, 0, 0, more}, {0, 0, 256 << 20, 0, less},
		{1288490188, 0, 1288490189, 0, more}, {1288490189, 0, 1288490188, 0, less},
		{256 << 20, 512 << 20, 256 << 20, 1 << 30, more}, {256 << 20, 1 << 30, 256 << 20, 512 << 20, less},
		{256 << 20, 512 << 20, 256 << 20, -1, more}, {256 << 20, -1, 256 << 20, 512 << 20, less},
		{256 << 20, -1, 256 << 20, 0, less}, {256 << 20, 0, 256 << 20, 256 << 20, less}, {256 << 20, 0, 256 << 20, -1, more},
	} {
		service := func(memory, swap manifest.Bytes) *manifest.Service {
			return &manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "i:1",
				Resources: manifest.Resources{Memory: memory, MemorySwap: swap, Pids: 10}}}}
		}
		if got, _ := manifest.Compare(service(c.memory, c.swap), service(c.newMemory, c.newSwap)); got != c.want {
			t.Errorf("%s and %s, then %s and %s: %s, want %s", c.memory, c.swap, c.newMemory, c.newSwap, got, c.want)
		}
	}
}

// The first network gives a task its default route: another order takes new tasks, also where the aliases are others at once.
func TestCompareOrderOfNetworks(t *testing.T) {
	front, back := manifest.Attachment{Network: "front"}, manifest.Attachment{Network: "back"}
	named := manifest.Attachment{Network: "back", Aliases: []string{"db"}}
	order := manifest.Change{Path: "networks", Old: `["front","back"]`, New: `["back","front"]`, Effect: manifest.Replace}
	alias := manifest.Change{Path: "networks[back].aliases", New: `["db"]`, Effect: manifest.InPlace}
	for _, test := range []struct {
		now  []manifest.Attachment
		want []manifest.Change
	}{
		{[]manifest.Attachment{front, back}, nil},
		{[]manifest.Attachment{front, named}, []manifest.Change{alias}},
		{[]manifest.Attachment{back, front}, []manifest.Change{order}},
		{[]manifest.Attachment{named, front}, []manifest.Change{order, alias}},
	} {
		old := manifest.Service{Name: "web", Networks: []manifest.Attachment{front, back}}
		now := old
		now.Networks = test.now
		if _, got := manifest.Compare(&old, &now); !slices.Equal(got, test.want) {
			t.Errorf("%+v: got %+v, want %+v", test.now, got, test.want)
		}
	}
}

// Defaults are written once: what is resolved stays as it is.
func TestResolveTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := service(t)
		before := manifest.Hash(s)
		manifest.Resolve(s)
		if manifest.Hash(s) != before {
			t.Fatal("resolving again changes it")
		}
	})
}

// What is written is read back as it was.
func TestValuesRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := manifest.Duration(rapid.Int64().Draw(t, "duration"))
		var d2 manifest.Duration
		if text, _ := d.MarshalText(); d2.UnmarshalText(text) != nil || d2 != d {
			t.Fatalf("%s is read as %s", d, d2)
		}
		b := manifest.Bytes(rapid.Int64().Draw(t, "bytes"))
		var b2 manifest.Bytes
		if text, _ := b.MarshalText(); b2.UnmarshalText(text) != nil || b2 != b {
			t.Fatalf("%s is read as %s", b, b2)
		}
		c := manifest.CPU(rapid.Int64Range(-1e18, 1e18).Draw(t, "cpu"))
		var c2 manifest.CPU
		if text, _ := c.MarshalText(); c2.UnmarshalText(text) != nil || c2 != c {
			t.Fatalf("%s is read as %s", c, c2)
		}
	})
}

func TestValuesRefused(t *testing.T) {
	var d manifest.Duration
	var b manifest.Bytes
	for _, text := range []string{"", "5", "1x", "s"} {
		if d.UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q is read as the duration %s", text, d)
		}
	}
	for _, text := range []string{"", "1.5GiB", "MiB", "9223372036854775807GiB", "1 MiB"} {
		if b.UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q is read as %s bytes", text, b)
		}
	}
	for _, text := range []string{"x", "1.0000000001", "1.-5", "99999999999", "1.+5"} {
		if c, err := manifest.ParseCPU(text); err == nil {
			t.Errorf("%q is read as %s cores", text, c)
		}
	}
	if got := manifest.Bytes(math.MaxInt64).String(); got != "9223372036854775807" {
		t.Error(got)
	}
	if got := manifest.Duration(90 * time.Second).String(); got != "1m30s" {
		t.Error(got)
	}
}

// FuzzValues: whatever text reads as a value is written as one that reads as the same.
func FuzzValues(f *testing.F) {
	for _, s := range []string{"1m30s", "64MiB", "-8589934592GiB", "0.000000001", "-1000000000.5", ".", "-.5", ""} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		again := func(v, w interface {
			encoding.TextUnmarshaler
			encoding.TextMarshaler
		}) {
			if v.UnmarshalText([]byte(text)) != nil {
				return
			}
			written, err := v.MarshalText()
			if err != nil {
				t.Fatal(err)
			}
			if err := w.UnmarshalText(written); err != nil {
				t.Fatalf("%q is written as %q, which does not read: %v", text, written, err)
			}
			if !reflect.DeepEqual(v, w) {
				t.Errorf("%q reads as %v, and what that writes as %v", text, v, w)
			}
		}
		again(new(manifest.Duration), new(manifest.Duration))
		again(new(manifest.Bytes), new(manifest.Bytes))
		again(new(manifest.CPU), new(manifest.CPU))
	})
}

func TestFieldsOfAMetric(t *testing.T) {
	scaled := func(target string) []byte {
		return manifest.Canonical(manifest.Service{Autoscale: &manifest.Autoscale{Metrics: []manifest.ScaleMetric{{Resource: manifest.ResourceCPU, Target: target}}}})
	}
	got := manifest.Fields(scaled("50%"), scaled("60%"))
	if want := []manifest.Change{{Path: "autoscale.metrics[0].target", Old: `"50%"`, New: `"60%"`}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// Some secrets are in fields that are not named like one.
// An argument is compared by itself; that it is a secret is said by the one before it.
func TestMaskArgument(t *testing.T) {
	spec := func(pass string) []byte {
		return manifest.Canonical(map[string]any{"command": []string{"redis-server", "--requirepass", pass, "--port", "80"}})
	}
	got := manifest.Fields(spec("hunter2"), spec("hunter3"))
	if len(got) != 1 || got[0].Path != "command[2]" || got[0].Old != manifest.Masked || got[0].New != manifest.Masked {
		t.Errorf("got %+v", got)
	}
}

func TestMaskText(t *testing.T) {
	for text, want := range map[string]string{
		`"redis://:hunter2@cache:6379/0"`:                   `"redis://:***@cache:6379/0"`,
		`"postgres://shop:hunter2@db/shop?sslmode=off"`:     `"postgres://shop:***@db/shop?sslmode=off"`,
		`"--password=hunter2"`:                              `"--password=***"`,
		`"--api-key=hunter2 --port=80"`:                     `"--api-key=*** --port=80"`,
		`["sh","-c","PGPASSWORD=hunter2 pg_dump > /b/x=y"]`: `["sh","-c","PGPASSWORD=***"]`,
		`"redis-server --requirepass hunter2 --port 80"`:    `"redis-server --requirepass *** --port 80"`,
		`["redis-server","--requirepass","hunter2","-v"]`:   `["redis-server","--requirepass","***","-v"]`,
		`"x --auth --port 80 --keys 3"`:                     `"x --auth --port 80 --keys 3"`,
		`"http://web:8080/login"`:                           `"http://web:8080/login"`,
		`"https://example.org/@me"`:                         `"https://example.org/@me"`,
		`"docker.io/library/redis:7@sha256:12"`:             `"docker.io/library/redis:7@sha256:12"`,
		`"--password-file=/run/secrets/db"`:                 `"--password-file=/run/secrets/db"`,
	} {
		c := manifest.Change{Path: "containers[web].command[1]", Old: text, New: text}.Mask()
		if c.Old != want || c.New != want {
			t.Errorf("%s: got %s, want %s", text, c.New, want)
		}
	}
}

package compose

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const webService = "services:\n  web:\n    image: x\n"

// numbered repeats a text, with # replaced by a counter and ^ by its predecessor.
func numbered(n int, text string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(strings.ReplaceAll(strings.ReplaceAll(text, "#", strconv.Itoa(i+1)), "^", strconv.Itoa(i)))
	}
	return b.String()
}

// oversized returns small trees that expand beyond a limit.
func oversized() map[string]map[string]string {
	const file = "compose.yaml"
	long := strings.Repeat("x", 100_000)
	big := "BIG=" + long + "\n"
	env, envFile := webService+"    environment:\n", webService+"    env_file: e\n"
	nested := strings.Repeat("${A:-", 100_000) + strings.Repeat("}", 100_000)
	each := func(keys string) string { return "services:\n" + numbered(400, "  s#: {image: x, "+keys+"}\n") }
	return map[string]map[string]string{
		"aliases":            {file: "x-t: &t " + long + "\n" + env + numbered(4000, "      V#: *t\n")},
		"aliased variable":   {file: "x-t: &t $BIG\n" + env + numbered(4000, "      V#: *t\n"), ".env": big},
		"alias depth":        {file: "x-0: &a0 []\n" + numbered(300, "x-#: &a# [*a^]\n") + webService},
		"long key":           {file: webService + "? x-" + long + "\n: [" + numbered(4000, "#,") + "]\n"},
		"variables":          {file: env + numbered(4000, "      V#: $BIG\n"), ".env": big},
		"inherited variable": {file: each("environment: [BIG]"), ".env": big},
		"nested defaults":    {file: webService + "    hostname: " + nested},
		"mapping":            {file: env + numbered(40_000, "      V#: x\n")},
		"list":               {file: webService + "    volumes:\n" + numbered(8000, "      - /a/#:/b/#\n")},
		"service size":       {file: webService + "    volumes:\n" + numbered(3000, "      - /srv/#:/data/#\n")},
		"errors":             {file: webService + numbered(4000, "    key#: x\n")},
		"extends chain":      {file: "services:\n  s0: {image: x}\n" + numbered(499, "  s#: {extends: s^}\n")},
		"extends copies":     {file: each("extends: base") + "  base: {image: x, command: [" + long + "]}\n"},
		"includes":           {file: "include:\n" + numbered(190, "  - i.yaml\n"), "i.yaml": "x-t: " + long},
		"configs":            {file: each("configs: [c]") + "configs: {c: {content: " + long + "}}\n"},
		"dense":              {file: "x-a: [" + strings.Repeat("a,", 500_000) + "]\n"},
		"many values": {file: "x-e: &e\n" + numbered(4900, "  VARIABLE_NUMBER_#: some-value\n") +
			"services:\n" + numbered(9, "  s#: {image: x, environment: *e}\n")},
		"many errors": {file: "x-e: &e [" + numbered(4900, "[],") + "]\nservices:\n" +
			numbered(19, "  s#: {image: x, volumes: *e}\n")},
		"long word": {file: webService + "    command: " + strings.Repeat(long, 10)},
		"many words": {file: "x-c: &c " + strings.Repeat("a ", 50_000) + "\nservices:\n" +
			numbered(70, "  s#: {image: x, command: *c}\n")},
		"exposed ranges": {file: webService + "    expose: [" + numbered(1000, "#-65535,") + "]\n" +
			"    working_dir: /" + long + long},
		"published range": {file: webService + "    ports: ['1-65535:1-65535']\n"},
		"resets": {file: env + numbered(4900, "      V#: !reset\n") + "    labels:\n" +
			numbered(4900, "      label-number-#: some-long-value\n")},
		"env lines":        {file: envFile, "e": numbered(80_000, "V#=x\n")},
		"env service size": {file: envFile, "e": numbered(19_000, "V#=x\n")},
		"env nesting":      {file: envFile, "e": "A=" + nested},
		"env doubling":     {file: envFile, "e": "V0: x\n" + numbered(60, "V#: $V^$V^\n")},
		"env references":   {file: envFile, "e": numbered(10_000, "V#=$BIG\n"), ".env": big},
		"env copies":       {file: each("env_file: e"), "e": numbered(5000, "V#=x\n")},
	}
}

// The total of all allocations bounds both the peak memory and the work. The test is not parallel,
// because the counter belongs to the process.
func TestOversizedInputIsRefused(t *testing.T) {
	if testing.Short() {
		t.Skip("parses tens of megabytes")
	}
	for name, files := range oversized() {
		t.Run(name, func(t *testing.T) {
			root := writeTree(t, files)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			b := load(t, Options{Root: root, Source: "shop"})
			runtime.ReadMemStats(&after)
			refused := slices.ContainsFunc(b.Problems, func(p manifest.Problem) bool {
				isLimit := slices.Contains([]string{"limit", "yaml-limit", "variable-syntax", "env-file"}, p.Rule)
				return isLimit && p.File != "" && p.Line > 0
			})
			if !refused || len(b.Stacks) > 0 {
				t.Errorf("want a limit with file and line, got:\n%.1000s", problemText(b.Problems))
			}
			if mb := (after.TotalAlloc - before.TotalAlloc) / 1e6; mb > 256 {
				t.Errorf("allocated %d MB", mb)
			}
		})
	}
}

func BenchmarkOversizedInput(b *testing.B) {
	all := oversized()
	for _, name := range sortedKeys(all) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			root := writeTree(b, all[name])
			for b.Loop() {
				load(b, Options{Root: root, Source: "shop"})
			}
		})
	}
}

// countdown is a context that is canceled after a number of checks.
type countdown struct {
	context.Context
	left atomic.Int64
}

func (c *countdown) Err() error {
	if c.left.Add(-1) < 0 {
		return context.Canceled
	}
	return nil
}

func TestCancellationAtAnyPointCachesNothingPartial(t *testing.T) {
	t.Parallel()
	root := writeTree(t, map[string]string{
		"compose.yaml": webService + "    env_file: e\n    volumes: [./d:/d:ro]\n", "e": "A=1\n", "d/f": "x",
	})
	want, hash := bundleBytes(load(t, Options{Root: root})), hasher(t, root)
	for checks := int64(0); ; checks++ {
		o := Options{Root: root, Hash: hash, Cache: &Cache{}}
		ctx := &countdown{Context: t.Context()}
		ctx.left.Store(checks)
		_, err := Load(ctx, o)
		if got := bundleBytes(load(t, o)); !slices.Equal(got, want) {
			t.Fatalf("canceled after %d checks, the next load gives %s", checks, got)
		}
		if err == nil && checks > 10 {
			return
		}
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("canceled after %d checks: %v", checks, err)
		}
	}
}

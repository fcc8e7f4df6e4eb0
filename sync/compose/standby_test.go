package compose

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func loadStandby(t *testing.T, settings, others string) *manifest.Bundle {
	return load(t, Options{Root: writeTree(t, map[string]string{"shop/compose.yaml": `volumes: {pg: , dumps: , cache: }
services:
  db:
    image: db:1
    volumes: [pg:/data]
    x-gitops:
      standby: ` + settings + "\n" + others,
	})})
}

func TestStandbyGivesLeasesToAllThatShareTheData(t *testing.T) {
	b := loadStandby(t, "{}", `  dump: {image: db:1, volumes: ["pg:/in:ro", dumps:/out], x-gitops: {schedule: "@daily"}}
  upload: {image: db:1, volumes: [dumps:/in]}
  web: {image: web:1, volumes: [cache:/cache]}
`)
	if len(b.Stacks) != 1 {
		t.Fatal(problemText(b.Problems))
	}
	for _, s := range b.Stacks[0].Services {
		if s.Exclusive != (s.Name != "web") {
			t.Errorf("%s: exclusive is %t", s.Name, s.Exclusive)
		}
	}
	want := manifest.Standby{
		Interval: manifest.Duration(time.Minute), MaxPause: manifest.Duration(5 * time.Second),
		MaxAge: manifest.Duration(5 * time.Minute),
	}
	if got := *b.Stacks[0].Service("db").Standby; got != want {
		t.Errorf("the defaults are %+v, want %+v", got, want)
	}
}

func TestBadStandbysAreRefusedAtTheirLine(t *testing.T) {
	const other = "  other: {image: db:1, "
	for _, tt := range []struct{ settings, others, want string }{
		{"{interval: 10ms}", "", "standby.interval"},
		{"{maxPause: 2m}", "", "standby.maxPause"},
		{"{interval: 10m, maxAge: 10m}", "", "standby.maxAge"},
		{"{failover: sometimes}", "", "automatic"},
		{"{}", other + "volumes: [pg:/a, /srv/x:/x]}", "host path"},
		{"{}", other + "volumes: [pg:/a], deploy: {mode: global}}", "mode global"},
		{"{}", other + "volumes: [pg:/a], deploy: {update_config: {order: start-first}}}", "stop-first"},
		{"{}", other + "volumes: [pg:/a], x-gitops: {standby: {interval: 5s}}}", "other standby settings"},
	} {
		b := loadStandby(t, tt.settings, tt.others)
		text := problemText(b.Problems)
		if len(b.Stacks) != 0 || !strings.Contains(text, tt.want) || !strings.Contains(text, "compose.yaml:7") {
			t.Errorf("%s %s: got %s, want an error about %s", tt.settings, tt.others, text, tt.want)
		}
	}
}

package render_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// proxyFile has everything that machines repeat.
const proxyFile = `services:
  web:
    image: web
    container_name: db
    ports: ["80:80"]
    environment: {DATA: "${DATA:-unset}", PROJECT: "${COMPOSE_PROJECT_NAME}"}
    volumes: ["data:/data", "/srv/app:/app", "~/shared:/shared"]
    networks: [default, proxy]
networks:
  proxy: {name: proxy, ipam: {config: [{subnet: 172.30.0.0/24}]}}
volumes: {data: {}}
`

const plainFile = "services: {web: {image: web}}\n"

// listedTree returns the options for a gitops.yaml, followed by pairs of a directory and its Compose file.
func listedTree(t *testing.T, settings string, stacks ...string) render.Options {
	archive := &txtar.Archive{Files: []txtar.File{{Name: "gitops.yaml", Data: []byte(settings)}}}
	for i := 0; i < len(stacks); i += 2 {
		name := stacks[i]
		if !strings.HasSuffix(name, ".yaml") {
			name += "/compose.yaml"
		}
		archive.Files = append(archive.Files, txtar.File{Name: name, Data: []byte(stacks[i+1])})
	}
	return rendertest.Options(t, archive)
}

// describeListing returns NAME@NODE of each rendered stack, and NAME! of each that is only found.
func describeListing(b *manifest.Bundle) string {
	var out []string
	for _, found := range b.Found {
		text := found.Name + "!"
		for i := range b.Stacks {
			if b.Stacks[i].Name == found.Name {
				text = found.Name + "@" + b.Stacks[i].Node
			}
		}
		out = append(out, text)
	}
	return strings.Join(out, " ")
}

func warningsOf(b *manifest.Bundle) string {
	var out []string
	for _, p := range b.Problems {
		if p.Severity != manifest.Notice {
			out = append(out, fmt.Sprintf("%s:%d %s %s", p.File, p.Line, p.Rule, p.Stack))
		}
	}
	return strings.Join(out, "; ")
}

func TestMovedStackIsAdvisedToKeepItsSecondName(t *testing.T) {
	load := func(pi, vps string) *manifest.Bundle {
		o := listedTree(t, "nodes: {nas: {stacks: [nas/*]}, pi: {stacks: ["+pi+"]}, vps: {stacks: [vps/*, "+vps+"]}}",
			"nas/media", plainFile, "vps/media", plainFile)
		o.Values.Deployed = func() []manifest.DeployedStack {
			return []manifest.DeployedStack{
				{Name: "media", Dir: "nas/media", Node: "nas"}, {Name: "pi-media", Dir: "pi/media", Node: "pi", Project: "media"},
			}
		}
		return rendertest.Load(t, o)
	}
	const advised = "{path: vps/media, name: pi-media}"
	for _, stale := range []string{"{path: pi/media, name: pi-media}", ""} {
		if got := rendertest.Problems(load(stale, "")); !strings.Contains(got, advised) {
			t.Errorf("with the item %q:\n%s", stale, got)
		}
	}
	if got := describeListing(load("", advised)); got != "media@nas pi-media@vps" {
		t.Errorf("after the advice: %s", got)
	}
}

func TestListing(t *testing.T) {
	two := []string{"hosts/nas/dns", plainFile, "hosts/vps/dns", plainFile}
	const both = "nodes:\n  nas: {stacks: [hosts/nas/*]}\n  vps: {stacks: [hosts/vps/*]}\n"
	const shared = "nodes:\n  nas: {stacks: [agent]}\n  vps: {stacks: [agent]}\n"
	for name, c := range map[string]struct {
		settings       string
		stacks         []string
		deployed       []manifest.DeployedStack
		want, problems string
	}{
		"nested directories, and the nearest listing wins": {
			settings: "nodes: {nas: {stacks: [apps]}, vps: {stacks: [apps/public/*]}}",
			stacks:   []string{"apps/media/plex", plainFile, "apps/public/blog", plainFile, "other", plainFile},
			want:     "blog@vps other@ plex@nas",
		},
		"a second name overrides a pattern": {
			settings: strings.Replace(both, "vps/*", "vps/*, {path: hosts/vps/dns, name: vps-dns}", 1),
			stacks:   two, want: "dns@nas vps-dns@vps",
		},
		"the later of two new stacks fails": {
			settings: both, stacks: two, want: "dns@nas vps-dns!", problems: "gitops.yaml:3 stack-name-twice vps-dns",
		},
		"the deployed stack keeps its name": {
			settings: both, stacks: two, deployed: []manifest.DeployedStack{{Name: "dns", Dir: "hosts/vps/dns"}},
			want: "dns@vps nas-dns!", problems: "gitops.yaml:2 stack-name-twice nas-dns",
		},
		"a directory stays on its node": {
			settings: shared, stacks: []string{"agent", plainFile},
			deployed: []manifest.DeployedStack{{Name: "agent", Dir: "agent", Node: "vps"}},
			want:     "agent@vps nas-agent!", problems: "gitops.yaml:2 stack-name-twice nas-agent",
		},
		"nobody inherits a stack by chance": {
			settings: shared, stacks: []string{"agent", plainFile},
			deployed: []manifest.DeployedStack{{Name: "agent", Dir: "agent"}},
			want:     "agent! agent!", problems: "gitops.yaml:2 stack-name-twice agent; gitops.yaml:3 stack-name-twice agent",
		},
		"stale paths keep their stacks": {
			settings: "nodes:\n  nas:\n    stacks:\n    - gone\n    - {path: lost, name: nas-lost}\n    - typo/*\n",
			stacks:   []string{"other", plainFile},
			deployed: []manifest.DeployedStack{{Name: "web", Dir: "gone", Node: "nas"}},
			want:     "nas-lost! other@ web!",
			problems: "gitops.yaml:4 stack-path web; gitops.yaml:5 stack-path nas-lost; gitops.yaml:6 stack-path ",
		},
		"files of one machine": {
			settings: "nodes:\n  nas: {stacks: [web]}\n" +
				"  vps: {stacks: [{path: web, name: vps-web, files: [compose.yaml, compose.vps.yaml]}]}\n" +
				"  pi: {stacks: [{path: only, files: [compose.pi.yaml]}]}\n",
			stacks: []string{"web", plainFile, "web/compose.vps.yaml", "services: {web: {user: a}}", "only/compose.pi.yaml", plainFile},
			want:   "only@pi vps-web@vps web@nas",
		},
		"an entry by name": {
			settings: "stacks: [{name: a, path: x, files: [a.yaml]}, {name: b, path: x, files: [b.yaml]}]\n" +
				"nodes: {nas: {stacks: [x]}, vps: {stacks: [{name: b}]}}",
			stacks: []string{"x/a.yaml", plainFile, "x/b.yaml", plainFile}, want: "a@nas b@vps",
		},
		"an included directory is no stack on any node": {
			settings: "nodes: {nas: {stacks: [part, web]}, vps: {stacks: [part]}}",
			stacks:   []string{"web", "include: [../part/compose.yaml]", "part", plainFile}, want: "web@nas",
		},
		"standby and a contrary constraint": {
			settings: "nodes: {nas: {stacks: [a, b, c]}, vps: {}}",
			stacks: []string{
				"a", "services:\n  web:\n    image: web\n    volumes: [./data:/data]\n    x-gitops: {standby: {}}\n",
				"b", "services:\n  web:\n    image: web\n    deploy: {placement: {constraints: [node.hostname==vps]}}\n",
				"c", "services:\n  web:\n    image: web\n    deploy: {placement: {constraints: [node.hostname==nas]}}\n",
			},
			want: "a! b! c@nas", problems: "a/compose.yaml:5 node-conflict a; b/compose.yaml:4 node-conflict b",
		},
		"one machine cannot have a project twice": {
			settings: "nodes: {nas: {stacks: [hosts/nas/*, {path: hosts/vps/dns, name: vps-dns}]}}",
			stacks:   two, want: "dns@nas vps-dns!", problems: "gitops.yaml:1 stack-name-twice vps-dns",
		},
		"unless the second is declared": {
			settings: "stacks: [{path: hosts/vps/dns, name: vps-dns}]\nnodes: {nas: {stacks: [hosts]}}",
			stacks:   two, want: "dns@nas vps-dns@nas",
		},
		"one machine still cannot repeat a port": {
			settings: "nodes: {nas: {stacks: [a, b]}}",
			stacks:   []string{"a", "services: {web: {image: web, ports: ['80:80']}}", "b", "services: {web: {image: web, ports: ['80:80']}}"},
			want:     "a@nas b@nas", problems: "a/compose.yaml:1 port-shared a; b/compose.yaml:1 port-shared b",
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := listedTree(t, c.settings, c.stacks...)
			o.Values.Deployed = func() []manifest.DeployedStack { return c.deployed }
			b := rendertest.Load(t, o)
			if got, problems := describeListing(b), warningsOf(b); got != c.want || problems != c.problems {
				t.Errorf("got %q with %q, want %q with %q\n%s", got, problems, c.want, c.problems, rendertest.Problems(b))
			}
		})
	}
}

const twoAgents = `vars: {DATA: source}
nodes:
  nas: {stacks: [agent], vars: {DATA: nas}}
  vps: {stacks: [{path: agent, name: vps-agent}]}
`

func TestSecondNameKeepsTheNamesOfDocker(t *testing.T) {
	o := listedTree(t, twoAgents+"stacks: [{name: vps-agent, approval: required}]", "agent", proxyFile)
	b := rendertest.Load(t, o)
	if len(b.Stacks) != 2 || warningsOf(b) != "" {
		t.Fatalf("stacks %s with problems:\n%s", describeListing(b), rendertest.Problems(b))
	}
	names := func(s *manifest.Stack) string {
		return fmt.Sprint(s.Networks[0].Name, " ", s.Volumes[0].Name, " ", s.Services[0].Main().Env["PROJECT"])
	}
	first, second := &b.Stacks[0], &b.Stacks[1]
	if want := "agent_default agent_data agent"; names(first) != want || names(second) != want {
		t.Errorf("names are %q and %q, want %q", names(first), names(second), want)
	}
	if service := &second.Services[0]; first.Project != "" || service.Project != "agent" || service.Machine() != "vps" {
		t.Errorf("projects are %q and %q, on %q", first.Project, service.Project, service.Machine())
	}
	if first.Approval || !second.Approval {
		t.Error("the entry under stacks does not configure exactly the stack of its name")
	}

	o.Values.Deployed = func() []manifest.DeployedStack { return []manifest.DeployedStack{{Name: "vps-agent", Dir: "agent"}} }
	if got := rendertest.Load(t, o).Stacks[1].Volumes[0].Name; got != "vps-agent_data" {
		t.Errorf("listing a deployed stack has renamed its volume to %s", got)
	}
}

func TestNodeVariables(t *testing.T) {
	stored := func(scope manifest.VariableScope, value string) manifest.VariableSet {
		return manifest.VariableSet{VariableScope: scope, Variables: []manifest.Variable{{Name: "DATA", Value: value, Plain: true}}}
	}
	ofSource := stored(manifest.VariableScope{}, "stored-source")
	ofNode := stored(manifest.VariableScope{Node: "nas"}, "stored-node")
	ofStack := stored(manifest.VariableScope{Stack: "agent"}, "stored-stack")
	for _, c := range []struct {
		settings       string
		sets           []manifest.VariableSet
		want, problems string
	}{
		{want: "nas source"},
		{settings: "stacks: [{name: agent, vars: {DATA: stack}}]", want: "stack source"},
		{sets: []manifest.VariableSet{ofNode}, want: "stored-node source"},
		{sets: []manifest.VariableSet{ofSource}, want: "stored-source stored-source", problems: "gitops.yaml:3 variable-hidden "},
		{sets: []manifest.VariableSet{ofNode, ofSource}, want: "stored-node stored-source"},
		{sets: []manifest.VariableSet{ofStack, ofNode}, want: "stored-stack source"},
	} {
		o := listedTree(t, twoAgents+c.settings, "agent", proxyFile)
		o.Values.Sets = c.sets
		b := rendertest.Load(t, o)
		got := b.Stacks[0].Services[0].Main().Env["DATA"] + " " + b.Stacks[1].Services[0].Main().Env["DATA"]
		if got != c.want || warningsOf(b) != c.problems {
			t.Errorf("got %q with %q, want %q with %q", got, warningsOf(b), c.want, c.problems)
		}
	}
}

func TestCacheFollowsTheListing(t *testing.T) {
	o := listedTree(t, "", "agent", proxyFile)
	o.Cache = &render.Cache{}
	o.Hash = func(name string) (string, bool) { return "same", name == "agent/compose.yaml" }
	for _, value := range []string{"first", "second"} {
		o.Settings = []byte(strings.Replace(twoAgents, "DATA: nas", "DATA: "+value, 1))
		if got := rendertest.Load(t, o).Stacks[0].Services[0].Main().Env["DATA"]; got != value {
			t.Errorf("DATA is %q, want %q", got, value)
		}
	}
	if stats := o.Cache.Stats(); stats.Reused != 1 {
		t.Errorf("%+v, want the stack of the other node to be reused", stats)
	}
}

func TestWavesAcrossMachines(t *testing.T) {
	const settings = `nodes: {nas: {stacks: [base, web, client]}, vps: {stacks: [db]}}
stacks: [{name: base, wave: -1}, {name: web, wave: 1}, {name: client, wave: 1, dependsOn: [db]}]`
	b := rendertest.Load(t, listedTree(t, settings, "base", plainFile, "client", plainFile, "db", plainFile, "web", plainFile))
	client, web := b.Stacks[1], b.Stacks[3]
	if got := fmt.Sprint(client.DependsOn, client.WaveNodes, web.DependsOn, web.WaveNodes); got != "[db] map[] [base db] map[db:vps]" {
		t.Errorf("dependencies are %s", got)
	}
}

func TestBadListings(t *testing.T) {
	for listing, want := range map[string]string{
		"[a]":                    "must be a path or a mapping",
		"{pth: a}":               "unknown key",
		"{files: [a.yaml]}":      "has no path",
		"/a":                     "is absolute",
		"'a['":                   "invalid pattern",
		"a/**":                   "list the directory itself",
		"{path: 'a/*', name: b}": "cannot have a name",
		"{path: a, name: B}":     "invalid stack name",
		"{path: a, name: taken}": "already used on line 4",
		"{name: b}":              "no entry under stacks",
	} {
		settings := "nodes:\n  nas:\n    stacks:\n    - {path: a, name: taken}\n    - " + listing
		b := rendertest.Load(t, listedTree(t, settings, "a", plainFile))
		if got := rendertest.Problems(b); len(b.Stacks) > 0 || !strings.Contains(got, want) || !strings.Contains(got, "gitops.yaml:5") {
			t.Errorf("%s: %d stacks and problems %q, want %q on line 5", listing, len(b.Stacks), got, want)
		}
	}
}

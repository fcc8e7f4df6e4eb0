package onboard

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestProposedNodes(t *testing.T) {
	const web = "services: {web: {image: web, volumes: [data:/data]}}\nvolumes: {data: {}}\n"
	const overlay = "services: {web: {user: nobody}}\n"
	const optional = "services: {web: {image: web, profiles: [on], volumes: [data:/data]}}\nvolumes: {data: {}}\n"
	published := strings.Replace(web, "image: web", "image: web, ports: ['80:80']", 1)
	for name, c := range map[string]struct {
		files   map[string]string // an empty text stands for web
		nodes   []string
		want    string // NAME@NODE:VOLUME
		warning string
	}{
		"hosts": {
			files: map[string]string{
				"hosts/nas/dns/compose.yaml": "", "hosts/nas/media/plex/compose.yaml": "", "hosts/vps/dns/compose.yaml": "",
				"hosts/pi/compose.yaml": "", "hosts/common/agent/compose.yaml": "",
			},
			want:    "agent@:agent_data dns@nas:dns_data pi@pi:pi_data plex@nas:plex_data vps-dns@vps:dns_data",
			warning: "no machine was found for hosts/common/agent",
		},
		"directories that repeat a stack": {
			files: map[string]string{"nas/proxy/compose.yaml": "", "vps/proxy/compose.yaml": "", "pi/dns/compose.yaml": ""},
			want:  "dns@pi:dns_data proxy@nas:proxy_data vps-proxy@vps:proxy_data",
		},
		"environments are no machines": {
			files: map[string]string{"prod/web/compose.yaml": "", "staging/web/compose.yaml": ""},
			want:  "staging-web@:staging-web_data web@:web_data", warning: "--node NAME",
		},
		"categories and game servers are no machines": {
			files: map[string]string{"media/plex/compose.yaml": "", "servers/a/compose.yaml": "", "servers/b/compose.yaml": ""},
			want:  "a@:a_data b@:b_data plex@:plex_data",
		},
		"one machine": {files: map[string]string{"hosts/nas/dns/compose.yaml": ""}, want: "dns@:dns_data"},
		"named machines": {
			files: map[string]string{"big/a/compose.yaml": "", "web/compose.yaml": "", "web/compose.small.yaml": overlay},
			nodes: []string{"big", "small", "typo"},
			want:  "a@big:a_data small-web@small:web_data", warning: `named after node "typo"`,
		},
		"a file for each machine": {
			files: map[string]string{"web/docker-compose.nas.yml": "", "web/docker-compose.vps.yml": ""},
			want:  "nas-web@nas:web_data vps-web@vps:web_data",
		},
		"Komodo": {
			files: map[string]string{
				"stacks/agent/compose.yaml": "", "stacks/web/compose.yaml": "", "stacks/web/vps.yaml": overlay + "# compose\n",
				"stacks/db/compose.yaml": "",
				"komodo/main.toml": `[[stack]]
name = "agent-nas"
config = {server = "nas", run_directory = "stacks/agent"}
[[stack]]
name = "agent-vps"
[stack.config]
server = "vps"
file_paths = ["stacks/agent/compose.yaml"]
[[stack]]
name = "db"
config = {server_id = "nas", run_directory = "/opt/repo/stacks/db"}
[[stack]]
name = "web"
config = {server = "vps", run_directory = "./stacks/web", file_paths = ["compose.yaml", "vps.yaml"]}
[[stack]]
name = "elsewhere"
config = {server = "vps", run_directory = "other"}
`,
			},
			want:    "agent-nas@nas:agent-nas_data agent-vps@vps:agent-vps_data db@nas:db_data web@vps:web_data",
			warning: `stack "elsewhere" of node "vps" matches no Compose file`,
		},
		"one directory with the files of several stacks": {
			files: map[string]string{
				"apps/a.yaml": "", "apps/b.yaml": strings.Replace(web, "{web:", "{other:", 1),
				".doco-cd.nas.yml": "{name: a, compose_files: [apps/a.yaml]}\n---\n{name: b, compose_files: [apps/b.yaml]}\n",
				".doco-cd.vps.yml": "{name: a, compose_files: [apps/a.yaml]}\n---\n{name: b, compose_files: [apps/b.yaml]}\n",
			},
			want: "a@nas:a_data b@nas:b_data vps-a@vps:vps-a_data vps-b@vps:vps-b_data", warning: "apps was deployed as project",
		},
		"Komodo on one machine": {
			files: map[string]string{"a/compose.yaml": optional, "b/compose.yaml": optional, "main.toml": `[[stack]]
name = "first"
[stack.config]
server = "nas"
project_name = "photos"
file_paths = "a/compose.yaml"
environment = """
PATTERN = \d+
COMPOSE_PROFILES = on
"""
[[stack]]
name = "b"
config = {server = "nas", run_directory = "b", extra_args = ["--profile on"]}
`},
			want: "b@:b_data photos@:photos_data",
		},
		"one project on two machines": {
			files: map[string]string{
				"a/compose.yaml":   optional,
				".doco-cd.nas.yml": "{name: logs, working_dir: a, profiles: [on]}",
				".doco-cd.vps.yml": "{name: logs, working_dir: a, profiles: [on]}",
			},
			want: "nas-logs@nas:logs_data vps-logs@vps:logs_data",
		},
		"one directory as two projects": {
			files: map[string]string{"a/compose.yaml": "", ".doco-cd.yml": "{name: a, working_dir: a}\n---\n{name: b, working_dir: a}"},
			want:  "a@:a_data b@:b_data",
		},
		"a project with the name of another stack": {
			files: map[string]string{"a/compose.yaml": "", "b/compose.yaml": "", ".doco-cd.yml": "{name: b, working_dir: a}"},
			want:  "a@:a_data b@:b_data", warning: `a was deployed as project "b"`,
		},
		"targets that are environments": {
			files: map[string]string{
				"a/compose.yaml": "", ".doco-cd.prod.yml": "{name: shop, working_dir: a}", ".doco-cd.test.yml": "{name: t, working_dir: a}",
			},
			want: "shop@:shop_data",
		},
		"discovery of doco-cd": {
			files: map[string]string{
				"x/a/compose.yaml": "", "y/a/compose.yaml": "", "y/b/compose.yaml": "",
				".doco-cd.nas.yml": "{working_dir: x, auto_discovery: true}",
				".doco-cd.vps.yml": "{working_dir: ./y, auto_discovery: {enabled: true, depth: 1}}",
			},
			want: "a@nas:a_data b@vps:b_data vps-a@vps:a_data",
		},
		"lone override files": {
			files: map[string]string{"a/compose.yaml": "", "b/docker-compose.override.yml": "", "c/compose.override.yaml": overlay},
			want:  "a@:a_data",
		},
		"a shared port": {
			files: map[string]string{"x/a/compose.yaml": published, "y/b/compose.yaml": published},
			want:  "a@:a_data b@:b_data", warning: "--node NAME",
		},
		"doco-cd": {
			files: map[string]string{
				"a/compose.yaml": "", "b/compose.yaml": "", ".doco-cd.pi.yml": "name: [",
				".doco-cd.nas.yml":  "name: a\nworking_dir: a\n---\nname: b\nworking_dir: b\n",
				".doco-cd.vps.yaml": "name: b\nworking_dir: b\ncompose_files: [compose.yaml]\n",
			},
			want: "a@nas:a_data b@nas:b_data vps-b@vps:b_data", warning: "cannot be parsed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := compose.Options{Root: t.TempDir(), Source: "home"}
			for file, text := range c.files {
				if text == "" {
					text = web
				}
				file = filepath.Join(o.Root, file)
				if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			r, err := Inspect(t.Context(), o, time.Now(), c.nodes...)
			if err != nil {
				t.Fatal(err)
			}
			o.Settings = []byte(r.Files[0].Content)
			b, err := compose.Load(t.Context(), o)
			if err != nil || manifest.HasErrors(b.Problems) {
				t.Fatalf("%v %v\n%s", err, b.Problems, o.Settings)
			}
			var got []string
			for _, s := range b.Stacks {
				got = append(got, s.Name+"@"+s.Node+":"+s.Volumes[0].Name)
			}
			warnings := slices.DeleteFunc(r.Problems, func(p manifest.Problem) bool { return p.Severity == manifest.Notice || p.Rule == "port-shared" })
			isOther := func(p manifest.Problem) bool { return !strings.Contains(p.Message, c.warning) }
			hasWarning := len(warnings) > 0 && !slices.ContainsFunc(warnings, isOther)
			if strings.Join(got, " ") != c.want || c.warning == "" && len(warnings) > 0 || c.warning != "" && !hasWarning {
				t.Errorf("got %v with %v, want %s with %q\n%s", got, warnings, c.want, c.warning, o.Settings)
			}
		})
	}
}

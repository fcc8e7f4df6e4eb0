package discovery

import (
	"cmp"
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestDiscovery(t *testing.T) {
	type labels = map[string]string
	const rule = "traefik.http.routers.blog.rule"
	for name, c := range map[string]struct {
		image, file, text string // of the proxy
		labels            labels
		edit              func(*manifest.Service)
		want              string
	}{
		"nothing": {},
		"Traefik labels": {
			image: "traefik:3",
			labels: labels{
				rule: "Host(`a.test`) || Host(`b.test`) && PathPrefix(`/api`)",
				"traefik.http.services.blog.loadBalancer.server.port": "2368",
			},
			want: "a.test at blog/web 2368/0; a.test at edge/proxy 80/443; b.test/api at edge/proxy 80/443",
		},
		"Traefik entry point": {
			image: "traefik:3", file: "/traefik.yml", text: "entryPoints:\n  lan:\n    address: \":81\"\n",
			labels: labels{rule: "Host(`a.test`)", "traefik.http.routers.blog.entrypoints": "lan"},
			want:   "a.test at blog/web 0/0; a.test at edge/proxy 81/81",
		},
		"disabled": {image: "traefik:3", labels: labels{rule: "Host(`a.test`)", "traefik.enable": "false"}},
		"unchecked": {
			image: "traefik:3", labels: labels{rule: "Host(`a.test`)"}, edit: func(s *manifest.Service) { s.IgnoresAnswers = true },
		},
		"secret host": {
			image: "traefik:3", labels: labels{rule: "Host(`a.test`)"},
			edit: func(s *manifest.Service) { s.Sensitive = []string{"containers[web].labels." + rule} },
			want: "a site of blog/web at blog/web 0/0; a site of blog/web at edge/proxy 80/443",
		},
		"Traefik YAML": {
			image: "traefik:3", file: "/conf/blog.yml", want: "a.test at edge/proxy 80/443; a.test at blog/web 2368/0",
			text: "http:\n  routers:\n    b:\n      service: b\n      rule: Host(`a.test`)\n    # rule: Host(`old.test`)\n" +
				"  services:\n    b:\n      loadBalancer:\n        servers:\n          - url: http://web:2368\n",
		},
		"Traefik TOML": {
			image: "traefik:3", file: "/conf/blog.toml", want: "a.test at edge/proxy 80/443; a.test at blog/web 2368/0",
			text: "[http.routers.b]\nrule = \"Host(`a.test`)\"\nservice = \"b\"\n" +
				"[[http.services.b.loadBalancer.servers]]\nurl = \"http://web:2368\"\n",
		},
		"Caddy labels": {
			image: "lucaslorentz/caddy-docker-proxy:2", labels: labels{"caddy": "a.test", "caddy.reverse_proxy": "{{upstreams 2368}}"},
			want: "a.test at blog/web 2368/0; a.test at edge/proxy 80/443",
		},
		"Caddyfile": {
			file: "/etc/caddy/Caddyfile",
			want: "a.test at edge/proxy 80/443; b.test at edge/proxy 81/0; a.test at blog/web 2368/0; b.test at blog/web 2368/0",
			text: "{\n  admin off\n}\n(common) {\n  log {\n  }\n}\na.{$DOMAIN}, http://b.test:81 {\n  reverse_proxy web:2368\n}\n",
		},
		"nginx": {
			file: "/etc/nginx/nginx.conf", want: "a.test at edge/proxy 80/443; a.test at blog/web 2368/0",
			text: "http { upstream pool { server web:2368; }\nserver { server_name a.test _ *.test; return 301 https://$host; }\n" +
				"server { listen 443 ssl; server_name a.test; location / { proxy_pass http://pool; } } }\n" +
				"stream { server { listen 22; proxy_pass web:22; } }",
		},
		"Caddy wildcard": {
			file: "/etc/caddy/Caddyfile", want: "a.test at edge/proxy 80/0; a.test at blog/web 2368/0",
			text: "http://*.test {\n @a host a.test\n handle @a {\n  reverse_proxy web:2368\n }\n}\n",
		},
		"Caddy snippet and default": {
			file: "/etc/caddy/Caddyfile", want: "a.lan at edge/proxy 80/0; a.lan at blog/web 2368/0",
			text: "(to) {\n reverse_proxy {args[0]}\n}\nhttp://a.{$ZONE:lan} {\n import to web:2368\n}\n",
		},
		"SWAG": {
			file: "/config/blog.conf", want: "a.localhost at edge/proxy 80/0; a.localhost at blog/web 2368/0",
			text: "server { server_name a.*; location / { set $app web; set $port 2368; set $proto http; proxy_pass $proto://$app:$port; } }",
		},
		"Traefik default rule": {
			image: "traefik:3", file: "/traefik.yml", text: "providers:\n  docker:\n    defaultRule: Host(`{{ normalize .Name }}.test`)\n",
			labels: labels{"traefik.enable": "true"}, want: "web-blog.test at edge/proxy 80/443",
		},
		"Traefik normalizes the name itself": {
			image: "traefik:3", file: "/traefik.toml", text: "[providers.docker]\ndefaultRule = \"Host(`{{ .Name }}.test`)\"\n",
			labels: labels{"traefik.enable": "true"}, want: "web-blog.test at edge/proxy 80/443",
		},
		"Traefik ClientIP": {
			image: "traefik:3", labels: labels{rule: "Host(`a.test`) && ClientIP(`10.0.0.0/8`) || Host(`b.test`) && Method(`PUT`)"},
			want: "a.test at blog/web 0/0; a.test at edge/proxy 80/443",
		},
		"ignored host": {
			image: "traefik:3", labels: labels{rule: "Host(`a.test`) || Host(`b.test`)"},
			edit: func(s *manifest.Service) { s.IgnoredHosts = []string{"b.test"} },
			want: "a.test at blog/web 0/0; a.test at edge/proxy 80/443",
		},
		"port of a popular application": {
			edit: func(s *manifest.Service) { s.Ports = manifest.Ports{{Published: 8096, Target: 8096}} },
			want: "port 8096 at blog/web 8096/0",
		},
		"FastCGI": {
			file: "/etc/nginx/nginx.conf", want: "a.test at edge/proxy 80/0",
			text: "server { server_name a.test; location / { fastcgi_pass web:9000; } }",
		},
		"ports": {
			edit: func(s *manifest.Service) {
				for _, port := range []uint16{22, 25, 80, 1000, 2000, 8080, 9000} {
					s.Ports = append(s.Ports, manifest.Port{Published: port + 1, Target: port})
				}
				s.AppProtocols = labels{"1000": "https", "8080": "mqtt"}
				s.Main().Health = &manifest.Health{Test: []string{"CMD", "curl", "http://localhost:2000/up"}}
			},
			want: "port 81 at blog/web 80/0; port 1001 at blog/web 0/1000; port 2001 at blog/web 2000/0",
		},
		"declared": {
			edit: func(s *manifest.Service) {
				s.Checks = []manifest.Check{{URL: "http://localhost:1/up?key=1"}, {URL: "http://a.test"}, {URL: "http://192.0.2.1:2/"}}
			},
			want: "blog/web:1/up at blog/web 1/0; a.test at edge/proxy 80/0; 192.0.2.1:2/ at blog/web 2/0",
		},
	} {
		t.Run(name, func(t *testing.T) {
			networks := []manifest.Attachment{{Network: "front"}}
			proxy := &manifest.Service{Name: "proxy", Networks: networks, Ports: manifest.Ports{{Published: 80, Target: 80}}}
			proxy.Containers = []manifest.Container{{Image: c.image, Env: labels{"DOMAIN": "test"}, Mounts: []manifest.Mount{{Digest: "1"}}}}
			web := &manifest.Service{Name: "web", Networks: networks, Containers: []manifest.Container{{Name: "web", Labels: c.labels}}}
			if c.edit != nil {
				c.edit(web)
			}
			files := func(manifest.Mount) map[string]string { return labels{c.file: c.text} }
			var got []string
			for _, s := range (source{newMember("edge/proxy", proxy, files), newMember("blog/web", web, files)}).targets()[1:] {
				got = append(got, fmt.Sprintf("%s at %s %d/%d", s.ShownURL(), cmp.Or(s.Proxy, s.Service), s.Port, s.TLSPort))
				if s.Service != "blog/web" {
					t.Errorf("%s belongs to %s", s.URL, s.Service)
				}
			}
			if got := strings.Join(got, "; "); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestClosedHosts(t *testing.T) {
	web := func(name, host, enable string) manifest.Service {
		labels := map[string]string{"traefik.http.routers.r.rule": "Host(`" + host + "`)", "traefik.enable": enable}
		return manifest.Service{Name: name, Containers: []manifest.Container{{Name: name, Labels: labels}}}
	}
	flags := []string{"--providers.docker.exposedbydefault=false"}
	proxy := manifest.Service{Name: "proxy", Containers: []manifest.Container{{Image: "traefik:3", Command: &flags}}}
	for next, want := range map[[3]string]string{
		{"web", "a.test", "true"}:     "",
		{"renamed", "a.test", "true"}: "",
		{"web", "b.test", "true"}:     "a.test",
		{"web", "a.test", "false"}:    "a.test",
		{"web", "a.test", ""}:         "a.test",
	} {
		stack := manifest.Stack{Name: "blog", Services: []manifest.Service{proxy, web(next[0], next[1], next[2])}}
		got := ClosedHosts(new(web("web", "a.test", "true")), stack.Service("web"), &manifest.Bundle{Stacks: []manifest.Stack{stack}}, nil)
		if strings.Join(got, " ") != want {
			t.Errorf("%v closes %v, want %q", next, got, want)
		}
	}
}

func TestUpstreamsThatALoginWouldHide(t *testing.T) {
	const redirect = "server { server_name a.test; return 301 https://$host; }\n"
	for file, text := range map[string]string{
		"/Caddyfile":  "a.test {\n reverse_proxy %s:80\n}\n",
		"/nginx.conf": redirect + "server { listen 443 ssl; server_name a.test; location / { proxy_pass http://%s; } }",
		"/sites.toml": "[http.routers.b]\nrule = \"Host(`a.test`)\"\nservice = \"b\"\n" +
			"[[http.services.b.loadBalancer.servers]]\nurl = \"http://%s\"\n",
	} {
		for upstream, isUnknown := range map[string]bool{
			"wbe": true, "wbe.blog": true, "tasks.wbe": true, "blog-web": true, "shop-web-1": true,
			"blog-web-1": false, "blog_web_1": false, "blog_web": false, "web-1.web.blog": false,
			"web": false, "web.blog": false, "tasks.web": false, "apart": false, "proxy": false,
			"localhost": false, "printer": false, "nas.lan": false, "192.0.2.1": false,
		} {
			service := func(key, image, network string) *member {
				spec := &manifest.Service{Name: path.Base(key), ExtraHosts: []string{"printer=192.0.2.2"}}
				spec.Networks = []manifest.Attachment{{Network: network}}
				spec.Containers = []manifest.Container{{Image: image, Mounts: []manifest.Mount{{Digest: image}}}}
				return newMember(key, spec, func(manifest.Mount) map[string]string {
					return map[string]string{file: fmt.Sprintf(text, upstream)}
				})
			}
			s := source{service("edge/proxy", "traefik", "front"), service("blog/web", "", "front"), service("blog/apart", "", "back")}
			site := s.targets()[0]
			if site.Unknown.LooksLikeService != isUnknown || site.IsCutOff != (upstream == "apart") {
				t.Errorf("%s with %s: unknown %v, cut off %v", file, upstream, site.Unknown, site.IsCutOff)
			}
		}
	}
}

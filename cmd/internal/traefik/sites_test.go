package traefik

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// siteCase has the settings of the services a and b, separated by semicolons.
type siteCase struct{ a, b, proxy, want string }

// convertSites returns the outcomes and the rendered routes.
func convertSites(t *testing.T, image, key string, c siteCase) string {
	t.Helper()
	text := fmt.Sprintf("services:\n  proxy:\n    image: %s\n    %s\n", image, c.proxy)
	if !strings.Contains(c.proxy, "ports:") {
		text += "    ports: [80:80, 443:443]\n"
	}
	for i, list := range []string{c.a, c.b} {
		own, other, _ := strings.Cut(list, " + ")
		text += fmt.Sprintf("  %c:\n    image: app:1\n    %s\n    %s:\n      - X=1\n", 'a'+i, other, key)
		for item := range strings.SplitSeq(own, "; ") {
			if item != "" {
				text += fmt.Sprintf("      - %q\n", item)
			}
		}
	}
	o := compose.Options{Root: t.TempDir(), Source: "home", Vars: map[string]string{"DOMAIN": "test", "ACCESS": "external"}}
	writeFiles(o.Root, map[string]string{
		"gitops.yaml": "", "app/compose.yaml": text + "networks: {other: {}}\n", "app/htpasswd/a.test": "a:" + hash,
		"app/internal.env": "NETWORK_ACCESS=internal\n", "app/nginx.tmpl": "",
	})
	result := must(Convert(t.Context(), o))
	writeFiles(o.Root, result.Files)
	if again := must(Convert(t.Context(), o)); len(again.Files) > 0 {
		t.Errorf("a second run changed %v", again.FileNames())
	}
	b := must(compose.Load(t.Context(), o))
	if manifest.HasErrors(b.Problems) {
		t.Fatal(b.Problems, result.Files)
	}
	var got []string
	for _, r := range result.Routers {
		got = append(got, r.Outcome)
	}
	for _, s := range b.Stacks[0].Services {
		for _, r := range s.Routes {
			got = append(got, fmt.Sprintf("| %s %s%s%s:%d", s.Name, r.Host, r.Path, r.PathRegex, r.Port), r.TLS.Mode,
				map[bool]string{true: "strip"}[r.StripPrefix], strings.Join(r.Access, ","))
		}
	}
	return regexp.MustCompile(`app-a-\w+`).ReplaceAllString(strings.Join(strings.Fields(strings.Join(got, " ")), " "), "users")
}

func TestNginxProxySites(t *testing.T) {
	const host = "VIRTUAL_HOST=a.test; VIRTUAL_PORT=81"
	for name, c := range map[string]siteCase{
		"hosts": {
			a:    "VIRTUAL_HOST=a.${DOMAIN}, b.test; VIRTUAL_PORT=81; LETSENCRYPT_HOST=a.${DOMAIN}",
			want: "converted converted | a a.test:81 hsts | a b.test:81 off",
		},
		"path": {
			a: host, b: host + "; VIRTUAL_PATH=/api/; VIRTUAL_DEST=/",
			want: "converted converted | a a.test:81 off | b a.test/api:81 off strip",
		},
		"second port":         {a: "VIRTUAL_HOST=a.test + ports: ['2222:22']", want: "different | a a.test:22 off"},
		"two ports":           {a: "VIRTUAL_HOST=a.test + expose: [22, 23]", want: "converted | a a.test:80 off"},
		"no redirect":         {a: host + "; HTTPS_METHOD=noredirect; ACME_HOST=a.test", want: "different | a a.test:81"},
		"default host":        {a: host, proxy: "environment: [DEFAULT_HOST=a.test]", want: "different | a a.test:81 off"},
		"behind a proxy":      {a: host, proxy: "environment: [TRUST_DOWNSTREAM_PROXY=true]", want: "different | a a.test:81 off"},
		"internal":            {a: host + "; NETWORK_ACCESS=internal", want: "converted | a a.test:81 off internal-networks"},
		"internal, inherited": {a: host + " + env_file: internal.env", want: "converted | a a.test:81 off internal-networks"},
		"internal replica":    {a: host, b: host + "; NETWORK_ACCESS=internal", want: "skipped converted | b a.test:81 off internal-networks"},
		"access by variable":  {a: host + "; NETWORK_ACCESS=$ACCESS", want: "closed | a a.test:81 off network-access"},
		"access passed on":    {a: host + "; NETWORK_ACCESS", want: "closed | a a.test:81 off network-access"},
		"htpasswd": {
			a: host, b: "VIRTUAL_HOST=b.test; VIRTUAL_PORT=81", proxy: "volumes: [./htpasswd:/etc/nginx/htpasswd:ro]",
			want: "closed closed | a a.test:81 off a.test,nginx-proxy-review | b b.test:81 off nginx-proxy-review",
		},
		"template":        {a: host, proxy: "volumes: [./nginx.tmpl:/app/nginx.tmpl:ro]", want: "closed | a a.test:81 off nginx-proxy-review"},
		"certificates":    {a: host, proxy: "volumes: [/srv/certs:/etc/nginx/certs]", want: "closed | a a.test:81 internal nginx-proxy-review"},
		"private address": {a: host, proxy: "ports: [127.0.0.1:80:80]", want: "closed | a a.test:81 off nginx-proxy-clients"},
		"other network":   {a: host + " + networks: [other]", want: "skipped"},
		"client certificates": {
			a: host + " + labels: [com.github.nginx-proxy.nginx-proxy.ssl_verify_client=on]", b: host + "; VIRTUAL_PATH=/b",
			want: "skipped skipped",
		},
		"pattern": {a: host, b: host + "; VIRTUAL_PATH=~^/admin; NETWORK_ACCESS=internal", want: "skipped skipped"},
		"others":  {a: host + "; VIRTUAL_PROTO=uwsgi", b: "VIRTUAL_HOST=*.test", want: "skipped skipped"},
		"ports":   {a: "VIRTUAL_HOST_MULTIPORTS={a.test: {}}", b: host + "; EXTERNAL_HTTP_PORT=8080", want: "skipped skipped"},
	} {
		if got := convertSites(t, "nginxproxy/nginx-proxy:1.7", "environment", c); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestNginxProxyBalancesOneHost(t *testing.T) {
	const site = "{image: app:1, environment: [VIRTUAL_HOST=a.test, VIRTUAL_PORT=81]}"
	o := compose.Options{Root: t.TempDir(), Source: "home"}
	writeFiles(o.Root, map[string]string{"gitops.yaml": "", "app/compose.yaml": "services:\n" +
		"  proxy: {image: nginxproxy/nginx-proxy:1.7, ports: [80:80]}\n  a: " + site + "\n  b: " + site + "\n"})
	if got := fmt.Sprint(must(Convert(t.Context(), o)).Routers); !strings.Contains(got, "balances its requests with b") {
		t.Errorf("the reason for skipping a is wrong: %s", got)
	}
}

func TestCaddySites(t *testing.T) {
	const site = "caddy=a.test; caddy.reverse_proxy={{upstreams 81}}"
	const api = "caddy=a.test; caddy.handle_path=/api/*; caddy.handle_path.0_reverse_proxy={{upstreams}}"
	user := "; caddy.basic_auth.ann=" + strings.ReplaceAll(hash, "$", "$$")
	for name, c := range map[string]siteCase{
		"addresses": {
			a:    "caddy=a.${DOMAIN}, http://b.test; caddy.reverse_proxy={{upstreams 81}}; caddy.encode=gzip",
			want: "converted converted | a a.test:81 compress | a b.test:81 off compress",
		},
		"blocks": {
			a:    "caddy_0=a.test; caddy_0.reverse_proxy=/x* {{upstreams https}}; caddy_0.tls=internal; caddy_1.email=a@a.test",
			want: "converted | a a.test/x:443 internal",
		},
		"path":               {a: site, b: api, want: "converted converted | a a.test:81 | b a.test/api:80 strip"},
		"password":           {a: site + user, want: "converted | a a.test:81 users"},
		"password for both":  {a: site + user, b: api, want: "converted skipped | a a.test:81 users"},
		"password for path":  {a: site + user + "; caddy.basic_auth=/admin/*", want: "skipped"},
		"password, variable": {a: site + "; caddy.basicauth.ann=$ACCESS", want: "closed | a a.test:81 users"},
		"guard elsewhere":    {a: api, b: "caddy=a.test; caddy.forward_auth=sso:9091", want: "skipped skipped"},
		"guard with a path":  {a: site, b: "caddy=https://a.test/admin; caddy.respond=403", want: "skipped skipped"},
		"matcher":            {a: "caddy=a.test; caddy.@lan.remote_ip=10.0.0.0/8; caddy.reverse_proxy=@lan {{upstreams}}", want: "skipped"},
		"snippet":            {a: site + "; caddy.import=auth", b: "caddy=(auth); caddy.respond=403", want: "skipped"},
		"client certificate": {a: site + "; caddy.tls.client_auth.mode=require", want: "skipped"},
		"empty handle":       {a: site + "; caddy.handle=/admin/*", want: "skipped"},
		"wildcard":           {a: site, b: "caddy=*.test; caddy.respond=404", want: "converted skipped | a a.test:81"},
		"global ACME":        {a: site, b: "caddy.acme_dns=cloudflare", want: "different | a a.test:81"},
		"global option":      {a: site, b: "caddy.default_bind=10.0.0.1", want: "closed | a a.test:81 caddy-docker-proxy-review"},
		"Caddyfile": {
			a: site, proxy: "environment: [CADDY_DOCKER_CADDYFILE_PATH=/data/Caddyfile]",
			want: "closed | a a.test:81 caddy-docker-proxy-review",
		},
	} {
		if got := convertSites(t, "lucaslorentz/caddy-docker-proxy:2.9", "labels", c); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

// The import rules give the two packages no internal package in common.
func TestPrivateNamesMatchThoseOfKubernetes(t *testing.T) {
	source := string(must(os.ReadFile("../../../sync/kubernetes/exposure.go")))
	if !strings.Contains(regexp.MustCompile("` \\+\\s+`").ReplaceAllString(source, ""), "`"+privateName.String()+"`") {
		t.Error("privateName differs from its copy in sync/kubernetes/exposure.go")
	}
}

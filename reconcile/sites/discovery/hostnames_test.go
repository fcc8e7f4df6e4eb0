package discovery

import (
	"fmt"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestInvalidHostNameIsAWarningAndNoSite(t *testing.T) {
	for name, isValid := range map[string]bool{
		"app.": false, ".test": false, "app..test": false, "app-.test": false, "app.-test": false,
		"app": true, "app.test": true, "app.test.": true, "xn--bcher-kva.test": true,
	} {
		for key, value := range map[string]string{ruleLabel("app"): "Host(`" + name + "`)", "caddy": "https://" + name} {
			spec := &manifest.Service{Containers: []manifest.Container{{Labels: map[string]string{key: value}}}}
			hosts, warnings := labeledHosts(spec), Warnings(&manifest.Stack{}, spec, nil)
			if (len(hosts) == 1) != isValid || (len(warnings) == 0) != isValid {
				t.Errorf("%s: got %v and %v", value, hosts, warnings)
			}
		}
	}
}

func proxyWithFile(image, name, text string) (*manifest.Service, func(manifest.Mount) map[string]string) {
	c := manifest.Container{Image: image, Mounts: []manifest.Mount{{Digest: "1"}}, Env: map[string]string{"EMPTY": "", "ZONE": "test"}}
	files := func(manifest.Mount) map[string]string { return map[string]string{name: text} }
	return &manifest.Service{Name: "proxy", Containers: []manifest.Container{c}}, files
}

func TestEmptyVariableInAFileIsAWarning(t *testing.T) {
	for _, c := range []struct {
		image, name, text string
		warnings          int
	}{
		{caddy, "/Caddyfile", "app.{$EMPTY} {\n}\n", 1},
		{caddy, "/Caddyfile", "{$UNSET}.test {\n}\n", 1},
		{caddy, "/Caddyfile", "app.{$ZONE} {\n}\n", 0},
		{caddy, "/Caddyfile", "app{$UNSET}.test {\n}\n", 0},
		{caddy, "/Caddyfile", "app.{$UNSET:test} {\n}\n", 0},
		{caddy, "/Caddyfile", "{$MORE_SETTINGS}\napp.test {\n}\n", 0},
		{"nginx", "/a.conf.template", "server { server_name app.${EMPTY}; }", 1},
		{"nginx", "/a.conf", "server { server_name .app.test app.*; }", 0},
		{traefik, "/a.yml", "http:\n  routers:\n    a:\n      rule: Host(`app.{{ env \"EMPTY\" }}`)\n", 1},
	} {
		spec, files := proxyWithFile(c.image, c.name, c.text)
		if got := Warnings(&manifest.Stack{}, spec, files); len(got) != c.warnings {
			t.Errorf("%q: got %v", c.text, got)
		}
	}
}

func TestPortsOfAProxy(t *testing.T) {
	const options = "{\n  http_port 8080\n  https_port 8443\n}\n"
	for _, c := range []struct{ name, text, want string }{
		{"/Caddyfile", options + "a.test {\n}\n", "8080/8443"},
		{"/Caddyfile", options + "a.test:8080 {\n}\n", "8080/0"},
		{"/Caddyfile", options + "http://a.test {\n}\n", "8080/0"},
		{"/Caddyfile", "{\n  https_port none\n}\na.test {\n}\n", "80/443"},
		{"/a.conf", "server { listen [::]:443 ssl ipv6only=off; server_name a.test; }", "0/443"},
		{"/a.conf", "server { listen [::]:81; listen 80; server_name a.test; }", "80/0"},
	} {
		spec, files := proxyWithFile("built/proxy", c.name, c.text)
		all := source{newMember("edge/proxy", spec, files)}.targets()
		if len(all) != 1 || fmt.Sprint(all[0].Port, "/", all[0].TLSPort) != c.want {
			t.Errorf("%q: got %+v, want %s", c.text, all, c.want)
		}
	}
}

package policy

import (
	"cmp"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func exemptionSource(fields string) (Source, error) {
	text := "exemptions: [{stack: shop, reason: r, until: 2030-01-01, " + fields + "}]"
	return LoadSource(fstest.MapFS{ExemptionsFile: {Data: []byte(text)}})
}

func engineExempting(t *testing.T, fields string, private ...string) *Engine {
	t.Helper()
	src, err := exemptionSource(fields)
	if err != nil {
		t.Fatal(err)
	}
	return newEngine(t, Options{Source: src, Private: private})
}

func TestExemptionsAreNarrow(t *testing.T) {
	stack := func(image string, paths ...string) manifest.Stack {
		var mounts []any
		for _, p := range paths {
			mounts = append(mounts, map[string]any{"kind": "bind", "source": p, "target": p, "readOnly": true})
		}
		return fixture{Container: map[string]any{"image": image, "mounts": mounts}}.stack(t)
	}
	const paths, programs = "rule: baseline/host-paths", "rule: baseline/host-programs"
	exec, etc := stack(manifest.ScratchImage, "/etc/alternatives", "/etc/ssl/certs", "/usr"), stack("a", "/etc/app/a")
	for i, c := range []struct {
		exemption string
		in        Input
		want      bool
	}{
		{programs, Input{Stack: exec}, true},
		{paths, Input{Stack: exec}, true}, // as written for 0.3.0
		{paths + ", path: /usr", Input{Stack: exec}, false},
		{programs, Input{Stack: stack(manifest.ScratchImage, "/usr", "/var/lib/gitopsd")}, false},
		{programs, Input{Stack: stack("a", "/usr")}, false},
		{paths + ", path: /etc/app/", Input{Stack: etc}, true},
		{paths + ", path: /etc/ap", Input{Stack: etc}, false},
		{paths + ", path: /etc/app", Input{Stack: stack("a", "/etc/app/../shadow")}, false},
		{paths + ", path: /etc/app", Input{Stack: stack("a", "/etc/app", "/etc")}, false},
		{"rule: baseline/engine-sockets, path: /var/run/podman", Input{Stack: stack("a", "/run/podman/podman.sock")}, true},
		{paths + ", source: a", Input{Stack: etc, Source: "a", Grantee: "b"}, true},
		{paths + ", source: a", Input{Stack: etc, Source: "b", Grantee: "b"}, false},
		{paths + ", source: a", Input{Stack: etc}, true}, // a check without a cluster
		{paths, Input{Stack: etc, Source: "a", Grantee: "a"}, true},
		{paths, Input{Stack: etc, Source: "b", Grantee: "a"}, false},
	} {
		if v := review(t, engineExempting(t, c.exemption), c.in); v.Allowed() != c.want {
			t.Errorf("case %d, %s: got %v", i, c.exemption, v.Findings)
		}
	}
	if review(t, engineExempting(t, programs, "/usr/local/gitopsd"), Input{Stack: exec}).Allowed() {
		t.Error("host programs expose a data directory below /usr")
	}
	for _, bad := range []string{paths + ", path: etc", paths + ", path: /etc/*", paths + ", source: ''", programs + ", path: /a"} {
		if _, err := exemptionSource(bad); err == nil || !strings.HasPrefix(err.Error(), "exemptions.yaml:1: ") {
			t.Errorf("%s: got %v", bad, err)
		}
	}
}

func TestNodeProtectsItsOwnDirectory(t *testing.T) {
	node := newEngine(t, Options{Private: []string{"/srv/agent", "/usr/local/run"}})
	resolve := strings.NewReplacer("/srv/agent", "/mnt/disk/agent", "/opt/link", "/mnt/disk", "/etc/app/out", "/root").Replace
	const paths, none = "rule: baseline/host-paths", "rule: baseline/privileged"
	for _, c := range []struct {
		path, exemption string
		now             time.Time
		want            bool
	}{
		{"/srv/other", none, now, true},
		{"/mnt/disk/agent2", none, now, true},
		{"/srv/agent/data", none, now, false},
		{"/mnt/disk/agent", none, now, false},
		{"/mnt", none, now, false},
		{"/opt/link", none, now, false},
		{"/", none, now, true}, // no leader accepts it without an exemption
		{"/usr", "rule: baseline/host-programs", now, false},
		{"/mnt", paths, now, true},
		{"/mnt", paths, now.AddDate(9, 0, 0), false},
		{"/mnt", paths + ", service: other", now, false},
		{"/mnt", paths + ", source: other", now, false},
		{"/srv/agent/logs", paths + ", path: /srv/agent/logs", now, true},
		{"/srv/agent/data", paths + ", path: /srv/agent/logs", now, false},
		{"/etc/app/in", paths + ", path: /etc/app", now, true},
		{"/etc/app/out", paths + ", path: /etc/app", now, false},
	} {
		stack := fixture{}.stack(t)
		m := NodeMount{
			Stack: &stack, Service: &stack.Services[0], Source: "a", Written: c.path, Real: resolve(c.path), ReadOnly: true,
			Now: c.now, Resolve: resolve,
		}
		if err := node.CheckMount(t.Context(), m, engineExempting(t, c.exemption).Grants()["shop"]); (err == nil) != c.want {
			t.Errorf("%s with %s: got %v", c.path, c.exemption, err)
		}
		lenient := newEngine(t, Options{Source: Source{Stacks: map[string]Scope{"shop": {Level: Advise}}}})
		if err := node.CheckMount(t.Context(), m, lenient.Grants()["shop"]); err != nil {
			t.Errorf("%s at level warn: %v", c.path, err)
		}
	}
}

func TestAdviceNamesTheKeysOfTheFormat(t *testing.T) {
	stack := fixture{
		Container: map[string]any{"capAdd": []any{"NET_ADMIN"}, "privileged": true, "env": map[string]any{"PASSWORD": "abc"}},
		Service:   map[string]any{"networkMode": "host", "pid": "host", "ipc": "host"},
	}.stack(t)
	composeOnly := regexp.MustCompile(`network_mode: |pid: |ipc: |cap_drop: |read_only|deploy[.:]|security_opt: |user:|` +
		"`secrets:|`privileged: true")
	e := newEngine(t, Options{})
	for format, want := range map[string]string{
		"": "`cap_add`", "kubernetes": "`hostNetwork: true`", "nomad": "`pid_mode = ", "ecs": "`linuxParameters.capabilities.add`",
	} {
		stack.Format = format
		var advice string
		for _, f := range review(t, e, Input{Stack: stack, Sets: []string{Restricted}}).Findings {
			advice += f.WayOut + "\n"
		}
		plain := fixture{}.stack(t)
		plain.Format = format
		_, restrictions := Harden(plain, Defaults{Memory: 1, CPU: 1})
		for _, r := range restrictions {
			advice += r.GiveBack + "\n"
		}
		if !strings.Contains(advice, want) || composeOnly.MatchString(advice) != (format == "") {
			t.Errorf("%s:\n%s", cmp.Or(format, "compose"), advice)
		}
	}
}

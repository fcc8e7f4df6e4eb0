package policy

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestExtraPrivilege(t *testing.T) {
	bind := func(w *Workload, source string, readOnly bool) {
		main := w.Service.Main()
		main.Mounts = append(main.Mounts, manifest.Mount{Kind: manifest.MountBind, Source: source, ReadOnly: readOnly})
	}
	type w = *Workload
	for _, c := range []struct {
		want   string
		change func(caller, target w)
	}{
		{"", func(_, to w) { to.Node = "other"; bind(to, "/etc/localtime", true) }},
		{"", func(from, to w) { bind(from, "/srv", false); bind(to, "/srv", true) }},
		{"", func(from, to w) { from.Service.Main().Privileged, to.Service.PID = true, "host" }},
		{"write access to host path /srv", func(from, to w) { bind(from, "/srv", true); bind(to, "/srv", false) }},
		{"host path /srv", func(from, to w) { bind(from, "/srv", false); bind(to, "/srv", false); to.Node = "other" }},
		{"the host's processes", func(from, to w) { from.Service.Main().Privileged, to.Service.PID, to.Node = true, "host", "other" }},
		{"the host's network", func(_, to w) { to.Service.NetworkMode = "host" }},
		{"capability SYS_ADMIN", func(_, to w) { to.Service.Main().CapAdd = []string{"SYS_ADMIN"} }},
		{"capability AUDIT_WRITE", func(from, _ w) { from.Service.Main().CapDrop = []string{"ALL"} }},
		{"seccomp=unconfined", func(_, to w) { to.Service.Main().SecurityOpt = []string{"seccomp=unconfined"} }},
		{"setuid", func(from, _ w) { from.Service.Main().NoNewPrivs = true }},
		{"another user", func(from, _ w) { from.Service.Main().User = "1000" }},
		{"a runtime", func(from, _ w) { from.Service.Main().Runtime = "io.containerd.runsc.v1" }},
		{"service vpn", func(_, to w) { to.Service.Main().PIDFrom.Service = "vpn" }},
		{"privileged mode", func(from, to w) { // a sidecar of the caller lends it nothing
			for _, w := range []w{from, to} {
				w.Service.Containers = append(w.Service.Containers, manifest.Container{Privileged: true})
			}
		}},
		{"volume disk", func(_, to w) {
			to.Stack.Volumes = []manifest.Volume{{Name: "disk", Options: map[string]string{"device": "/"}}}
			to.Service.Main().Mounts = []manifest.Mount{{Kind: manifest.MountVolume, Source: "disk"}}
		}},
	} {
		var caller, target Workload
		for _, w := range []w{&caller, &target} {
			*w = Workload{"node", &manifest.Stack{}, &manifest.Service{Name: "web", Containers: []manifest.Container{{
				Mounts: []manifest.Mount{{Kind: manifest.MountDockerAPI, Source: "/var/run/docker.sock"}},
			}}}}
		}
		c.change(&caller, &target)
		if got := ExtraPrivilege(caller, target, ""); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

package worker

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestIsolateRemovesAccessToTheNodeAndOtherTasks(t *testing.T) {
	data := manifest.Mount{Kind: manifest.MountVolume, Source: "shop_pg", Target: "/data"}
	config := manifest.Mount{Kind: manifest.MountBind, Source: "/etc/app", Target: "/etc/app", ReadOnly: true}
	other := manifest.ContainerRef{Service: "web", Container: "web"}
	live := manifest.Service{
		Name: "db", NetworkMode: "host", PID: "host", IPC: "host", Exclusive: true,
		Containers: []manifest.Container{{
			Name: "db", Privileged: true, Devices: []manifest.Device{{}}, PIDFrom: other, IPCFrom: other,
			VolumesFrom: []manifest.ContainerRef{other},
			Mounts: []manifest.Mount{
				data, config,
				{Kind: manifest.MountBind, Source: "/srv/wal", Target: "/wal", Shared: true},
				{Kind: manifest.MountBind, Source: "/run/app.sock", Target: "/app.sock", ReadOnly: true},
				{Kind: manifest.MountBind, Source: "/dev/sda", Target: "/disk"},
				{Kind: manifest.MountDockerAPI, Target: "/var/run/docker.sock"},
			},
		}, {Name: "sidecar"}},
	}
	before := manifest.Hash(live)
	want := manifest.Service{Name: "db", NetworkMode: "none", ContainerFiles: manifest.DiscardFiles, Containers: []manifest.Container{{
		Name: "db", Mounts: []manifest.Mount{data, config, {Kind: manifest.MountAnonymous, Target: "/wal"}},
	}}}
	if diff := cmp.Diff(string(manifest.Canonical(want)), string(manifest.Canonical(isolate(live)))); diff != "" {
		t.Error(diff)
	}
	if manifest.Hash(live) != before {
		t.Error("the spec of the live service changed")
	}
}

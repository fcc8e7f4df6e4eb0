package processwatch

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/tasks/processwatch/execs"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyTheRuntimeIsTakenForIt(t *testing.T) {
	own, host := &manifest.Service{}, &manifest.Service{PID: "host"}
	for i, c := range []struct {
		event execs.Event
		spec  *manifest.Service
		want  bool
	}{
		{execs.Event{Program: "/dev/fd/6", IsHostPID: true, IsHostMounts: true}, nil, true},
		{execs.Event{Program: "/proc/self/exe", IsHostPID: true, IsHostMounts: true}, host, true},
		{execs.Event{Program: "/proc/self/fd/6", IsHostPID: true}, own, true}, // containerd has its own mounts
		{execs.Event{Program: "/dev/fd/6"}, own, false},
		{execs.Event{Program: "/dev/fd/6", IsHostPID: true}, host, false},
		{execs.Event{Program: "/proc/self/exe", IsHostPID: true}, nil, false},
		{execs.Event{Program: "/proc/self/root/bin/sh", IsHostPID: true, IsHostMounts: true}, own, false},
	} {
		if got := isRuntimeInit(c.event, []string{"runc", "init"}, c.spec); got != c.want {
			t.Errorf("case %d: got %t", i, got)
		}
	}
}

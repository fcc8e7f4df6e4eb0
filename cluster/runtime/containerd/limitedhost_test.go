package containerd

import (
	"strings"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestHostWithoutMemoryController(t *testing.T) {
	h := host{unified: true, noMemory: true}
	reserved := &manifest.Resources{CPU: 8e8, ReserveMemory: 64 << 20}
	r := unlimited(resources(reserved, h), h)
	if r.Memory != nil || *r.CPU.Quota != 80_000 || h.checkLimits(reserved) != nil {
		t.Errorf("a CPU limit with a memory reservation gives %+v", r)
	}
	err := h.checkLimits(&manifest.Resources{Memory: 64 << 20})
	if err == nil || !strings.Contains(err.Error(), "cgroup_enable=memory") {
		t.Errorf("a memory limit gives %v", err)
	}
}

func TestMissingDeviceNamesTheFix(t *testing.T) {
	s := &specs.Spec{Linux: &specs.Linux{Resources: &specs.LinuxResources{}}}
	err := devices(s, &manifest.Container{Devices: []manifest.Device{{Source: t.TempDir() + "/ttyUSB0"}}})
	if err == nil || !strings.Contains(err.Error(), "placement constraint") {
		t.Errorf("got %v", err)
	}
}

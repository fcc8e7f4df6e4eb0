package containerd

import (
	"os"
	"path/filepath"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// blockIO translates blkio_config. As in Docker, weights are dropped on a kernel that has none.
func blockIO(limits []manifest.BlockLimit) (out *specs.LinuxBlockIO, err error) {
	if len(limits) > 0 {
		out = &specs.LinuxBlockIO{}
	}
	for _, l := range limits {
		var device specs.LinuxBlockIODevice
		if l.Device != "" {
			var st unix.Stat_t
			if unix.Stat(l.Device, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFBLK {
				return nil, permanent("blkio_config: %s is not a block device on this node; add a placement constraint", l.Device)
			}
			device.Major, device.Minor = int64(unix.Major(st.Rdev)), int64(unix.Minor(st.Rdev))
		}
		rates := map[string]*[]specs.LinuxThrottleDevice{
			"read_bps": &out.ThrottleReadBpsDevice, "write_bps": &out.ThrottleWriteBpsDevice,
			"read_iops": &out.ThrottleReadIOPSDevice, "write_iops": &out.ThrottleWriteIOPSDevice,
		}
		switch list, weight := rates[l.Kind], uint16(l.Value); {
		case list != nil:
			*list = append(*list, specs.LinuxThrottleDevice{LinuxBlockIODevice: device, Rate: l.Value})
		case !hasBlockWeights():
		case l.Device == "":
			out.Weight = &weight
		default:
			out.WeightDevice = append(out.WeightDevice, specs.LinuxWeightDevice{LinuxBlockIODevice: device, Weight: &weight})
		}
	}
	return out, nil
}

// hasBlockWeights reports whether cgroups have a weight file. The root cgroup may lack it, so its children count too.
func hasBlockWeights() bool {
	for _, pattern := range []string{"*/io.weight", "*/io.bfq.weight", "blkio/*/blkio.bfq.weight", "blkio/blkio.weight"} {
		if found, _ := filepath.Glob("/sys/fs/cgroup/" + pattern); len(found) > 0 {
			return true
		}
	}
	_, err := os.Stat("/sys/fs/cgroup/io.weight") // in a cgroup namespace
	return err == nil
}

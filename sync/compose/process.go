package compose

import (
	"path"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxUmask                       = 0o777
	minBlockWeight, maxBlockWeight = 10, 1000
)

// hostNamespaces reads uts and cgroup.
func (c *converter) hostNamespaces(in types.ServiceConfig, k *manifest.Container) {
	switch {
	case in.Uts != "" && in.Uts != "host":
		c.Refuse(in.Name, "uts", "unknown value %q; use host, or remove the key", in.Uts)
	case in.Uts != "" && in.Hostname+in.DomainName != "":
		c.Refuse(in.Name, "uts", "the container has the host's name; remove hostname and domainname")
	default:
		k.UTS = in.Uts
	}
	k.CgroupNS = in.Cgroup // the schema allows only host and private
	c.recordOrigin(in.Name+".uts", "services", in.Name, "uts")
	c.recordOrigin(in.Name+".cgroupNS", "services", in.Name, "cgroup")
}

// processKeys reads umask, blkio_config and the SELinux options of mounts.
func (c *converter) processKeys(in types.ServiceConfig, k *manifest.Container) {
	k.Umask = in.Umask
	if in.Umask != nil && *in.Umask > maxUmask {
		c.Refuse(in.Name, "umask", "%#o is out of range; use an octal mask such as 0o027", *in.Umask)
	}
	if in.BlkioConfig != nil {
		k.BlockIO = c.blockLimits(in.Name, in.BlkioConfig)
	}
	for _, v := range in.Volumes {
		at := slices.IndexFunc(k.Mounts, func(m manifest.Mount) bool { return m.Target == path.Clean(v.Target) })
		if at >= 0 && v.Bind != nil {
			k.Mounts[at].Relabel = v.Bind.SELinux
		}
	}
}

func (c *converter) blockLimits(service string, in *types.BlkioConfig) (out []manifest.BlockLimit) {
	if in.Weight > 0 {
		out = append(out, manifest.BlockLimit{Kind: "weight", Value: uint64(in.Weight)})
	}
	for _, d := range in.WeightDevice {
		out = append(out, manifest.BlockLimit{Kind: "weight", Device: path.Clean(d.Path), Value: uint64(d.Weight)})
	}
	rates := map[string][]types.ThrottleDevice{
		"read_bps": in.DeviceReadBps, "write_bps": in.DeviceWriteBps,
		"read_iops": in.DeviceReadIOps, "write_iops": in.DeviceWriteIOps,
	}
	for _, kind := range sortedKeys(rates) {
		for _, d := range rates[kind] {
			out = append(out, manifest.BlockLimit{Kind: kind, Device: path.Clean(d.Path), Value: uint64(max(d.Rate, 0))})
		}
	}
	for _, l := range out {
		switch {
		case l.Device != "" && !path.IsAbs(l.Device):
			c.Refuse(service, "blkio_config", "%q is not a device file; use a path such as /dev/sda", l.Device)
		case l.Kind == "weight" && (l.Value < minBlockWeight || l.Value > maxBlockWeight):
			c.Refuse(service, "blkio_config", "weight %d is out of range; use 10 to 1000", l.Value)
		}
	}
	return out
}

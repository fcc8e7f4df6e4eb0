package compose

import (
	"maps"
	"net/netip"
	"path"
	"regexp"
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
	c.noteDockerRanges(in.Name, k.Env)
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

var (
	dockerRange = netip.MustParsePrefix("172.16.0.0/12")
	dockerCIDR  = regexp.MustCompile(`\b172\.\d+\.\d+\.\d+/\d+\b`)
	// taskRanges matches the ranges that contain the default task addresses.
	taskRanges = regexp.MustCompile(`\b(10\.0\.0\.0/8|10\.21[01]\.\d+\.\d+/\d+|0\.0\.0\.0/0)\b`)
)

// noteDockerRanges warns about variables that expect other containers in Docker's default address ranges, as lists of
// trusted proxies do. It prints no value, which may be secret.
func (c *converter) noteDockerRanges(service string, env map[string]string) {
	isUndeclared := func(text string) bool {
		p, err := netip.ParsePrefix(text)
		return err == nil && dockerRange.Contains(p.Addr()) && p.Bits() <= 16 && !c.declaresSubnet(p)
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if slices.ContainsFunc(dockerCIDR.FindAllString(env[name], -1), isUndeclared) && !taskRanges.MatchString(env[name]) {
			c.Report(manifest.Notice, "docker-range", service, "environment."+name,
				"%s names one of Docker's address ranges, but tasks have addresses in 10.210.0.0/15 by default; "+
					"add that range, or give the network a subnet under ipam.config", name)
		}
	}
}

func (c *converter) declaresSubnet(p netip.Prefix) bool {
	return slices.ContainsFunc(c.Out.Networks, func(n manifest.Network) bool {
		subnet, err := netip.ParsePrefix(n.Subnet)
		return err == nil && subnet.Overlaps(p)
	})
}

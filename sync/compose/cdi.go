package compose

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	deviceRequestKeys = "[].driver [].count [].device_ids [].capabilities [].options [].options.*"
	maxGPUs           = 64
	nvidia            = "nvidia"
)

// cdiName matches a fully qualified name of the Container Device Interface: VENDOR/CLASS=DEVICE.
var cdiName = regexp.MustCompile(`^[A-Za-z][\w.-]*/[A-Za-z][\w.-]*=[\w.:-]+$`)

// gpuPrefixes maps Docker's device drivers to the start of their CDI names.
var gpuPrefixes = map[string]string{nvidia: "nvidia.com/gpu=", "amd": "amd.com/gpu=", "cdi": ""}

// cdiDevices converts all the ways to ask for a GPU or another CDI device.
func (c *converter) cdiDevices(in types.ServiceConfig, k *manifest.Container) {
	add := func(key string, requests ...types.DeviceRequest) {
		for _, r := range requests {
			k.CDIDevices = sorted(append(k.CDIDevices, c.deviceRequest(in.Name, key, r)...))
			c.recordOrigin(in.Name+".cdiDevices", append([]string{"services", in.Name}, strings.Split(key, ".")...)...)
		}
	}
	for _, d := range in.Devices {
		if cdiName.MatchString(d.Source) {
			add("devices", types.DeviceRequest{Driver: "cdi", IDs: []string{d.Source}})
		}
	}
	add("gpus", in.Gpus...)
	if in.Deploy != nil && in.Deploy.Resources.Reservations != nil {
		add("deploy.resources.reservations.devices", in.Deploy.Resources.Reservations.Devices...)
	}
	visible := cmp.Or(k.Env["NVIDIA_VISIBLE_DEVICES"], "all")
	if in.Runtime == nvidia && len(k.CDIDevices) == 0 && !slices.Contains([]string{"none", "void"}, visible) {
		add("runtime", types.DeviceRequest{IDs: strings.Split(visible, ",")})
	}
}

func (c *converter) deviceRequest(service, key string, r types.DeviceRequest) []string {
	prefix, known := gpuPrefixes[cmp.Or(r.Driver, nvidia)]
	names := slices.Clone(r.IDs)
	switch {
	case !known:
		c.Refuse(service, key, "unknown driver %q; use nvidia, amd or cdi", r.Driver)
		return nil
	case r.Count > maxGPUs:
		c.Refuse(service, key, "count is above %d; use count: all", maxGPUs)
	case len(names) > 0:
	case r.Count < 0:
		names = []string{"all"}
	default:
		for i := range int(r.Count) {
			names = append(names, strconv.Itoa(i))
		}
	}
	if len(r.Options) > 0 {
		c.Notice(service, key, "%s: options are ignored, because the CDI spec defines the device", key)
	}
	for i, name := range names {
		if !strings.Contains(name, "=") {
			names[i] = prefix + name
		}
		if !cdiName.MatchString(names[i]) {
			c.Refuse(service, key, "invalid device %q; set device_ids to names such as nvidia.com/gpu=0", name)
		}
	}
	return names
}

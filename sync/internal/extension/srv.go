package extension

import (
	"maps"
	"regexp"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var srvName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,61}$`)

// convertSRVPorts reads the named ports of a service.
func (c *Converter) convertSRVPorts(service string, in map[string]yamlfile.Scalar) map[string]manifest.PortRange {
	const key = Key + ".srv"
	if len(in) == 0 {
		return nil
	}
	if len(in) > manifest.MaxSRVPorts {
		c.Refuse(service, key, "has more than %d ports; query the others by number", manifest.MaxSRVPorts)
		return nil
	}
	out := map[string]manifest.PortRange{}
	for _, name := range slices.Sorted(maps.Keys(in)) {
		port, err := manifest.ParsePortRange(string(in[name]))
		if err != nil || port.First != port.Last || !srvName.MatchString(name) {
			c.Refuse(service, key+"."+name, "use a lowercase name and one port, such as http: 8080 or dns: 53/udp")
		}
		out[name] = port
	}
	return out
}

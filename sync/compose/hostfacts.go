package compose

import (
	"net/netip"
	"path"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// These plain variables describe what a Compose file leaves to the host that runs it. `gitopsctl adopt`
// stores them. Each is a comma-separated list of KEY=VALUE.
const (
	// HostPathsVariable maps relative data paths to host directories, as in ../shared=/srv/shared.
	HostPathsVariable = stackvalues.HostPathsVariable
	// SubnetsVariable gives external networks a gateway and subnet, as in lan=172.31.0.1/24.
	SubnetsVariable = stackvalues.SubnetsVariable
)

// listVariable parses one of the variables above.
func (c *converter) listVariable(name, example string, isValid func(value string) bool) map[string]string {
	out := map[string]string{}
	for entry := range strings.FieldsFuncSeq(c.vars.Values[name], func(r rune) bool { return r == ',' }) {
		key, value, _ := strings.Cut(strings.TrimSpace(entry), "=")
		if key == "" || !isValid(value) {
			c.Errorf("variable-syntax", c.Out.Origin(""), "invalid entry in %s; store it with --plain, as a "+
				"comma-separated list of entries such as %s", name, example)
			return nil
		}
		out[key] = value
	}
	return out
}

// onHost turns a data mount into a bind mount if [HostPathsVariable] lists its path or a parent of it.
func (c *converter) onHost(m manifest.Mount, dataPath string) (_ manifest.Mount, isListed bool) {
	best := ""
	for key, host := range c.listVariable(HostPathsVariable, "../shared=/srv/shared", path.IsAbs) {
		if key = kept(path.Clean(key)); key == "~" || strings.HasPrefix(key, "~/") {
			key = "home" + key[1:]
		}
		if manifest.IsWithin(dataPath, key) && key != "." && len(key) > len(best) {
			best, m.Kind, m.Source = key, manifest.MountBind, path.Join(host, dataPath[len(key):])
		}
	}
	return m, best != ""
}

// isOnHost reports whether a value of [HostPathsVariable] lists a relative path or a parent of it.
func isOnHost(list, name string) bool {
	for entry := range strings.SplitSeq(list, ",") {
		key, _, _ := strings.Cut(strings.TrimSpace(entry), "=")
		rest, isWithin := strings.CutPrefix(name+"/", path.Clean(key)+"/")
		if isWithin && !strings.HasPrefix(rest, "../") {
			return true
		}
	}
	return false
}

// declareSubnets makes the stack the owner of the external networks that [SubnetsVariable] lists.
func (c *converter) declareSubnets() {
	subnets := c.listVariable(SubnetsVariable, "lan=172.31.0.1/24", func(value string) bool {
		gateway, err := netip.ParsePrefix(value)
		return err == nil && gateway.Addr().Is4()
	})
	for i := range c.Out.Networks {
		n := &c.Out.Networks[i]
		if gateway, err := netip.ParsePrefix(subnets[n.Name]); err == nil && n.External {
			n.External, n.Subnet, n.Gateway = false, gateway.Masked().String(), gateway.Addr().String()
		}
	}
}

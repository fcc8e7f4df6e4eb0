package network

import "testing"

func TestLabPoolSkipsTailscale(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	pick := func() string {
		taken, err := m.HostPrefixes()
		check(t, err)
		block, err := PickBlock(prefixes("100.64.0.0/10", "10.210.0.0/15"), taken, 19)
		check(t, err)
		return block.String()
	}
	ensure(t, m, "net", "100.64.0.0/24", false)
	if got := pick(); got != "100.64.0.0/19" {
		t.Errorf("without Tailscale, the block is %s", got)
	}
	run(t, "link add tailscale0 type veth\naddress add 100.101.102.103/32 dev tailscale0\n",
		needTool(t, "ip"), "-batch", "-")
	if got := pick(); got != "10.210.0.0/19" {
		t.Errorf("beside Tailscale, the block is %s", got)
	}
}

package reach

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
)

// This file chooses the backends of a virtual IP port by port.

// balance returns a virtual IP without its address. resolved are the tasks that the service's name stands for.
func balance(s endpoints.Service, resolved, all []endpoints.Task, id string) network.VirtualIP {
	serving := endpoints.Keeping(all, "tcp")
	if len(serving) == 0 {
		serving = endpoints.Listening(resolved, nil)
	}
	vip := network.VirtualIP{Network: id, Backends: endpoints.Addrs(serving, id), Translated: translations(serving, id)}
	vip.Translated = withKeptUDP(withPartlyOpenPorts(vip.Translated, serving, id), all, id)
	vip.Canary, vip.Weight = s.CanaryShare(serving, id)
	return vip
}

// withPartlyOpenPorts adds a translation for each port on which only some of the tasks listen.
func withPartlyOpenPorts(all []network.Translation, serving []endpoints.Task, id string) []network.Translation {
	differs := func(t endpoints.Task) bool { return !slices.Equal(t.OpenPorts(), serving[0].OpenPorts()) }
	if !slices.ContainsFunc(serving, differs) {
		return all
	}
	var sockets []string
	for _, t := range serving {
		sockets = append(sockets, t.OpenPorts()...)
	}
	slices.Sort(sockets)
	all = slices.Clip(all)
	for _, socket := range slices.Compact(sockets) {
		number, protocol, _ := strings.Cut(socket, "/")
		parsed, err := strconv.ParseUint(number, 10, 16)
		port := uint16(parsed)
		isSame := func(t network.Translation) bool { return t.Port == port && string(t.Protocol) == protocol }
		listening := endpoints.Listening(serving, func(endpoints.Task) string { return socket })
		if err == nil && len(listening) < len(serving) && !slices.ContainsFunc(all, isSame) {
			all = append(all, network.Translation{
				Protocol: network.Protocol(protocol), Port: port, Target: port, Backends: endpoints.Addrs(listening, id),
			})
		}
	}
	return all
}

// withKeptUDP leads all UDP ports to the stopping ones among the tasks, if they keep that traffic.
func withKeptUDP(all []network.Translation, tasks []endpoints.Task, id string) []network.Translation {
	keeping := endpoints.Keeping(tasks, "udp")
	backends := endpoints.Addrs(keeping, id)
	if len(backends) == 0 {
		return all
	}
	all = slices.DeleteFunc(slices.Clone(all), func(t network.Translation) bool { return t.Protocol == network.UDP })
	for _, t := range translations(keeping, id) {
		if t.Protocol == network.UDP {
			all = append(all, t)
		}
	}
	return append(all, network.Translation{Protocol: network.UDP, Backends: backends})
}

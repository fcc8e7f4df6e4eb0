package network

import (
	"encoding/binary"
	"fmt"
	"os"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// From linux/inet_diag.h.
const (
	diagRequestSize = 56 // struct inet_diag_req_v2
	diagMessageSize = 72 // struct inet_diag_msg
	diagV6Only      = 11 // INET_DIAG_SKV6ONLY
)

// IPv6OnlyPorts returns the ports on which the IPv6 listeners of a process's network namespace refuse IPv4. The tables
// in /proc do not show that option.
func IPv6OnlyPorts(pid int, protocol Protocol) (map[uint16]bool, error) {
	query := make([]byte, diagRequestSize)
	query[0] = unix.AF_INET6
	query[1] = protocol.number()
	binary.NativeEndian.PutUint32(query[4:], 1<<unix.BPF_TCP_LISTEN)
	if protocol == UDP {
		binary.NativeEndian.PutUint32(query[4:], 1<<unix.BPF_TCP_CLOSE) // not connected
	}
	var sockets [][]byte
	err := inNamespace(fmt.Sprintf("/proc/%d/ns/net", pid), false, func(_, _ *os.File) (err error) {
		request := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
		request.AddRawData(query)
		sockets, err = request.Execute(unix.NETLINK_INET_DIAG, nl.SOCK_DIAG_BY_FAMILY)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list IPv6 sockets: %w", err)
	}
	ports := map[uint16]bool{}
	for _, socket := range sockets {
		if len(socket) < diagMessageSize {
			continue
		}
		attributes, err := nl.ParseRouteAttrAsMap(socket[diagMessageSize:])
		if err != nil {
			return nil, fmt.Errorf("list IPv6 sockets: %w", err)
		}
		if option := attributes[diagV6Only].Value; len(option) > 0 && option[0] != 0 {
			ports[binary.BigEndian.Uint16(socket[4:])] = true
		}
	}
	return ports, nil
}

package worker

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// isListening reports whether a container is far enough into its startup for an early probe.
//
// Database images initialize through a temporary server on a Unix socket or on loopback. A check such
// as pg_isready passes against that server, and dependents would start too soon. So if the image
// exposes TCP ports, early probes wait for a listener that other tasks can reach. On the host network
// only the exposed ports count. procNet is the container's /proc/PID/net.
func isListening(procNet string, exposed []string, hostNetwork bool) bool {
	if !slices.ContainsFunc(exposed, func(port string) bool { return strings.HasSuffix(port, "/tcp") }) {
		return true
	}
	isReachable := func(at netip.AddrPort) bool {
		isOwn := !hostNetwork || slices.Contains(exposed, fmt.Sprintf("%d/tcp", at.Port()))
		return isOwn && !at.Addr().IsLoopback()
	}
	return slices.ContainsFunc(listeners(filepath.Join(procNet, "tcp")), isReachable) ||
		slices.ContainsFunc(listeners(filepath.Join(procNet, "tcp6")), isReachable)
}

// listeners returns the sockets that wait for any client in a table such as /proc/net/tcp or udp6, or none if it
// cannot be read.
func listeners(table string) []netip.AddrPort {
	const stateListen, stateUnconnected = "0A", "07"
	isUDP := strings.HasPrefix(filepath.Base(table), "udp")
	f, err := os.Open(table)
	if err != nil {
		return nil
	}
	defer f.Close()
	var out []netip.AddrPort
	rows := bufio.NewScanner(f)
	rows.Scan() // header
	for rows.Scan() {
		fields := strings.Fields(rows.Text())
		if len(fields) < 4 || !isUDP && fields[3] != stateListen {
			break // the kernel lists TCP listeners first
		}
		if isUDP && fields[3] != stateUnconnected {
			continue
		}
		var raw []byte
		var port uint16
		if _, err := fmt.Sscanf(strings.Replace(fields[1], ":", " ", 1), "%x %x", &raw, &port); err != nil {
			continue
		}
		for i := 0; i+4 <= len(raw); i += 4 { // printed as 32-bit words in host byte order
			binary.NativeEndian.PutUint32(raw[i:], binary.BigEndian.Uint32(raw[i:]))
		}
		if addr, ok := netip.AddrFromSlice(raw); ok {
			out = append(out, netip.AddrPortFrom(addr.Unmap(), port))
		}
	}
	return out
}

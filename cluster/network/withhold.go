package network

import (
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// This file refuses connections to a new task that has not answered its check, however a caller has found it.

const (
	withheldTable = "withheld"
	tcpSyn        = 0x02
	tcpReset      = 0x04
	tcpAck        = 0x10
)

// Withhold refuses new connections to some ports of a task, apart from the agent's checks and those from some addresses.
// That ends after a while unless it is repeated, so a stopped agent closes no port for good. Without ports, it ends now.
func (m *Manager) Withhold(task string, ports []uint16, admitted []netip.Addr, lifetime time.Duration) error {
	return m.withTables(task, func(conn *nftables.Conn) error {
		chain := taskChain(withheldTable, nftables.ChainHookInput)
		dropTable(conn, chain.Table)
		if len(ports) == 0 {
			return conn.Flush()
		}
		conn.AddTable(chain.Table)
		conn.AddChain(chain)
		set, err := addPortSet(conn, chain.Table, "ports", ports, lifetime)
		if err != nil {
			return err
		}
		leave := []expr.Any{verdict(expr.VerdictReturn, "")}
		addTaskRule(conn, chain, iif("lo\x00"), leave)
		addTaskRule(conn, chain, matchIPv4(offsetTTL, checkTTL), leave)
		for _, addr := range admitted {
			if addr.Is4() {
				addTaskRule(conn, chain, matchIPv4(offsetSource, addr.AsSlice()...), leave)
			}
		}
		addTaskRule(conn, chain, matchFlags(tcpSyn|tcpAck, tcpSyn),
			matchSet(expr.PayloadBaseTransportHeader, offsetDestinationPort, set), refuse(TCP))
		return conn.Flush()
	})
}

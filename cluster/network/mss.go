package network

import (
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// clampChain lowers the segment size that the forwarded connections of tasks announce to what their routes carry. An
// engine inside a task assumes an MTU of 1500, so its downloads would hang if the server gets no ICMP.
func (m *Manager) clampChain() chainSpec {
	const synFlag, mssOption = 0x02, 2
	tcpFlags := field{uint32(expr.PayloadBaseTransportHeader), 13, 1}
	isSYN := join(protocol(unix.IPPROTO_TCP), payload(tcpFlags), []expr.Any{
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{synFlag}, Xor: []byte{0}},
		compare(expr.CmpOpNeq, []byte{0}),
	})
	clamp := []expr.Any{ // the kernel takes the smaller MTU of both directions, and never raises the option
		&expr.Rt{Register: 1, Key: expr.RtTCPMSS},
		&expr.Byteorder{SourceRegister: 1, DestRegister: 1, Op: expr.ByteorderHton, Len: 2, Size: 2},
		&expr.Exthdr{SourceRegister: 1, Op: expr.ExthdrOpTcpopt, Type: mssOption, Offset: 2, Len: 2},
	}
	return chainSpec{
		name: "clamp",
		base: &nftables.Chain{Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityMangle},
		rules: []ruleSpec{
			{text: "SYN from a network: clamp the MSS", exprs: join(isSYN, iif(m.bridgePrefix()), clamp)},
			{text: "SYN to a network: clamp the MSS", exprs: join(isSYN, oif(m.bridgePrefix()), clamp)},
		},
	}
}

package floating

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// During a planned handover both machines have the address. The new one announces it, and relays the TCP segments of
// connections that it does not know to the old one, which replies directly but no longer answers ARP or NDP.
// Otherwise every connection that is open at that moment, even within its handshake, would be reset.

// The hooks of the ARP family.
const (
	arpInput  = 0
	arpOutput = 1
)

// afterConntrack lies between connection tracking and the translation of published ports.
const afterConntrack = -150

// Relay passes the segments of unknown TCP connections on to the previous holder, until [Machine.EndHandover].
func (m *Machine) Relay(addr netip.Addr, link Link, previous netip.Addr) error {
	family, destinationOffset := nftables.TableFamilyIPv6, uint32(24)
	if addr.Is4() {
		family, destinationOffset = nftables.TableFamilyIPv4, 16
	}
	const flagsOffset, syn = 13, 0x02
	rule := slices.Concat(matchHeader(destinationOffset, addr), []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIF, Register: 1},
		&expr.Cmp{Register: 1, Data: hostWord(uint32(link.Index))},
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Register: 1, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: flagsOffset, Len: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{syn}, Xor: []byte{0}},
		&expr.Cmp{Register: 1, Data: []byte{0}},
		&expr.Ct{Key: expr.CtKeySTATE, Register: 1},
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 4,
			Mask: hostWord(expr.CtStateBitNEW | expr.CtStateBitINVALID), Xor: hostWord(0),
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: hostWord(0)},
		&expr.Immediate{Register: 1, Data: previous.AsSlice()},
		&expr.Immediate{Register: 2, Data: hostWord(uint32(link.Index))},
		&expr.Dup{RegAddr: 1, RegDev: 2, IsRegDevSet: true},
		&expr.Verdict{Kind: expr.VerdictDrop},
	})
	return m.replaceTable(addr, family, map[nftables.ChainHook][]expr.Any{*nftables.ChainHookPrerouting: rule})
}

// Mute keeps the machine from claiming an IPv4 address in ARP, until [Machine.EndHandover]. Linux does that for the
// addresses of all interfaces. An IPv6 address only has to move to the [Loopback].
func (m *Machine) Mute(addr netip.Addr, link Link) error {
	if addr.Is6() {
		return nil
	}
	return m.replaceTable(addr, nftables.TableFamilyARP, map[nftables.ChainHook][]expr.Any{
		arpInput: append(matchHeader(arpTargetOffset, addr), &expr.Verdict{Kind: expr.VerdictDrop}),
		arpOutput: append(matchHeader(arpSenderOffset, addr),
			&expr.Immediate{Register: 1, Data: link.Own.AsSlice()},
			&expr.Payload{
				OperationType: expr.PayloadWrite, SourceRegister: 1,
				Base: expr.PayloadBaseNetworkHeader, Offset: arpSenderOffset, Len: 4,
			}),
	})
}

// EndHandover removes the rules of [Machine.Relay] and [Machine.Mute].
func (m *Machine) EndHandover(addr netip.Addr) error {
	conn := &nftables.Conn{}
	tables, err := conn.ListTables()
	for _, table := range tables {
		if table.Name == m.tableName(addr) {
			conn.DelTable(table)
		}
	}
	if err == nil {
		err = conn.Flush()
	}
	if err != nil {
		return fmt.Errorf("remove the handover rules of %s: %w", addr, err)
	}
	return nil
}

func (m *Machine) tableName(addr netip.Addr) string {
	return m.instance + "-handover-" + hex.EncodeToString(addr.AsSlice())
}

func (m *Machine) replaceTable(addr netip.Addr, family nftables.TableFamily, rules map[nftables.ChainHook][]expr.Any) error {
	if err := m.EndHandover(addr); err != nil {
		return err
	}
	conn := &nftables.Conn{}
	table := conn.AddTable(&nftables.Table{Name: m.tableName(addr), Family: family})
	for hook, rule := range rules {
		chain := conn.AddChain(&nftables.Chain{
			Name: fmt.Sprint("hook-", hook), Table: table, Type: nftables.ChainTypeFilter,
			Hooknum: &hook, Priority: nftables.ChainPriorityRef(afterConntrack),
		})
		conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: rule})
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("add the handover rules of %s: %w", addr, err)
	}
	return nil
}

func matchHeader(offset uint32, addr netip.Addr) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: uint32(addr.BitLen() / 8)},
		&expr.Cmp{Register: 1, Data: addr.AsSlice()},
	}
}

func hostWord(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }

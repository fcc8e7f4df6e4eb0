package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Requests counts the HTTP requests to a task since the first call of [Manager.Requests].
type Requests struct {
	// Plain counts HTTP/1 requests (RFC 9112).
	Plain uint64
	// Hidden counts connections whose requests are not visible: TLS, and HTTP/2, which gRPC uses.
	Hidden uint64
}

// Names in a task's own namespace.
const (
	requestTable = "requests"
	plainChain   = "plain"
	hiddenChain  = "hidden"
	beginSet     = "begins"
)

// payloadPrefixes are the first bytes that identify a client's protocol: the methods of RFC 9110 and RFC 5789, the
// HTTP/2 preface (RFC 9113), and a TLS handshake record (RFC 8446), whose third and fourth bytes vary.
var payloadPrefixes = map[string][]string{
	plainChain:  {"GET ", "HEAD", "POST", "PUT ", "DELE", "OPTI", "PATC", "TRAC", "CONN"},
	hiddenChain: {"PRI ", "\x16\x03"},
}

// Requests counts the HTTP requests that reached a task from outside its namespace. The first call adds nftables
// counters, so a task that is never queried costs nothing. They count each packet whose payload starts like a request,
// which includes every request of a keep-alive connection. Requests from the task itself, such as exec health checks,
// are excluded. The agent's probes are included.
func (m *Manager) Requests(ctx context.Context, task string) (Requests, error) {
	var r Requests
	if err := ctx.Err(); err != nil {
		return r, fmt.Errorf("count requests to %s: %w", task, err)
	}
	ns, err := os.Open(m.pin(task))
	if err != nil {
		return r, fmt.Errorf("count requests to %s: open its network namespace: %w", task, err)
	}
	defer ns.Close()
	conn, err := nftables.New(nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return r, fmt.Errorf("count requests to %s: open nftables: %w", task, err)
	}
	table := &nftables.Table{Name: requestTable, Family: nftables.TableFamilyIPv4}
	for _, c := range []struct {
		chain string
		into  *uint64
	}{{plainChain, &r.Plain}, {hiddenChain, &r.Hidden}} {
		rules, err := conn.GetRules(table, &nftables.Chain{Table: table, Name: c.chain})
		if errors.Is(err, unix.ENOENT) || err == nil && len(rules) == 0 {
			return Requests{}, addCounters(conn, table)
		}
		if err != nil {
			return r, fmt.Errorf("count requests to %s: read the counters: %w", task, err)
		}
		for _, e := range rules[0].Exprs {
			if n, ok := e.(*expr.Counter); ok {
				*c.into = n.Packets
			}
		}
	}
	return r, nil
}

// addCounters adds the counting rules. The offset of a segment's payload is in its TCP header (data offset, RFC 9293),
// so there is one rule per header length.
func addCounters(conn *nftables.Conn, table *nftables.Table) error {
	conn.AddTable(table)
	set := &nftables.Set{Table: table, Name: beginSet, KeyType: nftables.TypeInteger, IsMap: true, DataType: nftables.TypeVerdict, Interval: true}
	var elements []nftables.SetElement
	for _, name := range []string{plainChain, hiddenChain} {
		chain := conn.AddChain(&nftables.Chain{Table: table, Name: name})
		conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{&expr.Counter{}}})
		for _, word := range payloadPrefixes[name] {
			first := make([]byte, 4)
			copy(first, word)
			behind := binary.BigEndian.Uint32(first) + 1<<(8*(4-len(word)))
			elements = append(elements, nftables.SetElement{Key: first, VerdictData: verdict(expr.VerdictJump, name)},
				nftables.SetElement{Key: binary.BigEndian.AppendUint32(nil, behind), IntervalEnd: true})
		}
	}
	if err := conn.AddSet(set, elements); err != nil {
		return fmt.Errorf("count requests: %w", err)
	}
	accept := nftables.ChainPolicyAccept
	input := conn.AddChain(&nftables.Chain{Table: table, Name: "input", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput,
		Priority: nftables.ChainPriorityFilter, Policy: &accept})
	add := func(exprs ...expr.Any) { conn.AddRule(&nftables.Rule{Table: table, Chain: input, Exprs: exprs}) }
	add(join(iif("lo\x00"), []expr.Any{verdict(expr.VerdictReturn, "")})...)
	add(&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, compare(expr.CmpOpNeq, []byte{unix.IPPROTO_TCP}), verdict(expr.VerdictReturn, ""))
	for words := uint32(5); words <= 15; words++ {
		add(&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 12, Len: 1},
			&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{0xf0}, Xor: []byte{0}},
			compare(expr.CmpOpEq, []byte{byte(words << 4)}),
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 4 * words, Len: 4},
			&expr.Lookup{SourceRegister: 1, DestRegister: unix.NFT_REG_VERDICT, IsDestRegSet: true, SetName: beginSet, SetID: set.ID})
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("count requests: add nftables table %s: %w", table.Name, err)
	}
	return nil
}

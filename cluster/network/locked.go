package network

import (
	"bytes"
	"fmt"
	"math/bits"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// This file handles foreign tables that only their owner may change, such as that of firewalld 2.2 and later.

// isLocked reports whether a table has the owner flag.
func isLocked(conn *nftables.Conn, table *nftables.Table) bool {
	const owner = 2 // NFT_TABLE_F_OWNER
	t, err := conn.ListTableOfFamily(table.Name, table.Family)
	// The library decodes the big-endian flags in the host's byte order.
	return err == nil && (t.Flags|bits.ReverseBytes32(t.Flags))&owner != 0
}

// isConfiguredIn reports whether a foreign rule in the table names our bridges. The administrator has then decided
// what passes.
func (m *Manager) isConfiguredIn(conn *nftables.Conn, table *nftables.Table) bool {
	namesBridge := func(e expr.Any) bool {
		c, ok := e.(*expr.Cmp)
		return ok && bytes.HasPrefix(c.Data, []byte(m.bridgePrefix()))
	}
	chains, _ := conn.ListChainsOfTableFamily(table.Family) // what cannot be read is no evidence
	for _, c := range chains {
		if c.Table.Name != table.Name {
			continue
		}
		rules, _ := conn.GetRules(table, c)
		for _, r := range rules {
			if !m.isOpening(r) && slices.ContainsFunc(r.Exprs, namesBridge) {
				return true
			}
		}
	}
	return false
}

// lockedFix returns what the administrator must do about chains that gitopsd cannot change.
func (m *Manager) lockedFix(chains []*nftables.Chain) string {
	if firewalldTableOf(chains) != nil {
		return fmt.Sprintf("run `firewall-cmd --permanent --zone=trusted --add-interface=%s+ --add-interface=%s && "+
			"firewall-cmd --reload`", m.bridgePrefix(), m.overlayLink())
	}
	return fmt.Sprintf("in that firewall, accept traffic from and to the interfaces %s* and %s",
		m.bridgePrefix(), m.overlayLink())
}

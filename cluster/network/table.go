package network

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
	rawnetlink "github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

func (m *Manager) table() *nftables.Table {
	return &nftables.Table{Name: m.cfg.Name, Family: nftables.TableFamilyIPv4}
}

// rereadTable replaces the cached contents if any program has changed nftables since the last call.
func (m *Manager) rereadTable() error {
	generation, err := queryGeneration()
	if isUnchanged := err == nil && generation == m.generation; isUnchanged && m.have != nil {
		return nil
	}
	m.generation = generation
	m.have, err = m.readTable()
	return err
}

// apply reconciles our table in one transaction. It sends nothing if the cached contents already match. If the
// transaction fails, another program may have changed the table, so apply rereads it and retries once.
func (m *Manager) apply() error {
	for try := 1; ; try++ {
		if m.have == nil {
			have, err := m.readTable()
			if err != nil {
				return err
			}
			m.have = have
		}
		err := m.send(m.spec())
		if err == nil {
			return nil
		}
		m.have = nil
		if try == 2 {
			return fmt.Errorf("change nftables table ip %s: %w", m.cfg.Name, err)
		}
	}
}

// send sends the difference, and updates the cached contents on success.
func (m *Manager) send(spec tableSpec) error {
	d := m.differ(spec)
	if d.empty() {
		return nil
	}
	conn, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(growSocketBuffers))
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	// The new rules apply once Flush returns. Closing the socket also waits until the kernel has freed the old ones.
	defer func() { go func() { _ = conn.CloseLasting() }() }()
	table := conn.AddTable(m.table())
	for _, s := range d.newSets {
		set := s.set
		set.Table, set.Name = table, s.name
		if err := conn.AddSet(&set, nil); err != nil {
			return fmt.Errorf("add set %s: %w", s.name, err)
		}
	}
	for _, c := range d.newChains {
		chain := &nftables.Chain{Table: table, Name: c.name}
		if c.base != nil {
			chain.Hooknum, chain.Priority, chain.Type = c.base.Hooknum, c.base.Priority, c.base.Type
		}
		conn.AddChain(chain)
	}
	// Delete elements before the chains that they refer to, and add them after those chains.
	for _, e := range d.dropElements {
		for part := range slices.Chunk(splitIntervals(e), elementsPerMessage) {
			if err := conn.SetDeleteElements(named(table, e.spec), part); err != nil {
				return fmt.Errorf("delete elements of %s: %w", e.spec.name, err)
			}
		}
	}
	for _, c := range d.fill {
		chain := &nftables.Chain{Table: table, Name: c.name}
		conn.FlushChain(chain)
		for _, r := range c.rules {
			if err := addRule(conn, table, chain, r); err != nil {
				return fmt.Errorf("chain %s: add rule %q: %w", c.name, r.text, err)
			}
		}
	}
	for _, e := range d.addElements {
		for part := range slices.Chunk(splitIntervals(e), elementsPerMessage) {
			if err := conn.SetAddElements(named(table, e.spec), part); err != nil {
				return fmt.Errorf("add elements to %s: %w", e.spec.name, err)
			}
		}
	}
	for _, name := range d.dropChains {
		chain := &nftables.Chain{Table: table, Name: name}
		conn.FlushChain(chain)
		conn.DelChain(chain)
	}
	for _, name := range d.dropSets {
		conn.DelSet(&nftables.Set{Table: table, Name: name})
	}
	if err := conn.Flush(); err != nil {
		return err
	}
	m.have = d.result
	return nil
}

// growSocketBuffers lets the netlink socket hold a transaction of tens of thousands of ports, which is sent in one
// piece, and its acknowledgments. The size is only a limit and allocates no memory. Without the privilege to raise it,
// smaller transactions still work.
func growSocketBuffers(conn *rawnetlink.Conn) error {
	const bytes = 64 << 20
	writeErr := conn.SetWriteBuffer(bytes)
	readErr := conn.SetReadBuffer(bytes)
	return errors.Join(writeErr, readErr)
}

// elementsPerMessage keeps a list of elements below 64 KiB, the limit of a netlink attribute. It is even, because the
// kernel needs both ends of an interval in one message.
const elementsPerMessage = 200

// splitIntervals converts elements to the kernel's form. This package stores an interval as one element with an
// inclusive KeyEnd, as the kernel does for concatenations. Other interval sets need two elements: the first key, and
// the key after the last.
func splitIntervals(e elementsOf) []nftables.SetElement {
	if !plainInterval(&e.spec.set) {
		return e.elements
	}
	var out []nftables.SetElement
	for _, el := range e.elements {
		if len(el.KeyEnd) == 0 { // another program removed its end element
			out = append(out, el)
			continue
		}
		last := binary.BigEndian.Uint32(el.KeyEnd)
		out = append(out, nftables.SetElement{Key: el.Key, VerdictData: el.VerdictData}, nftables.SetElement{Key: binary.BigEndian.AppendUint32(nil, last+1), IntervalEnd: true})
	}
	return out
}

// mergeIntervals is the inverse of splitIntervals. The intervals of a set do not overlap, so sorted starts and ends
// pair up.
func mergeIntervals(elems []nftables.SetElement) []nftables.SetElement {
	var first, behind []nftables.SetElement
	for _, e := range elems {
		if !e.IntervalEnd {
			first = append(first, e)
		} else if binary.BigEndian.Uint32(e.Key) != 0 { // nft adds an end at zero when it loads a set
			behind = append(behind, e)
		}
	}
	byKey := func(a, b nftables.SetElement) int { return bytes.Compare(a.Key, b.Key) }
	slices.SortFunc(first, byKey)
	slices.SortFunc(behind, byKey)
	for i := range min(len(first), len(behind)) {
		first[i].KeyEnd = binary.BigEndian.AppendUint32(nil, binary.BigEndian.Uint32(behind[i].Key)-1)
	}
	return first
}

func plainInterval(s *nftables.Set) bool { return s.Interval && !s.Concatenation }

func named(table *nftables.Table, s setSpec) *nftables.Set {
	set := s.set
	set.Table, set.Name = table, s.name
	return &set
}

func addRule(conn *nftables.Conn, table *nftables.Table, chain *nftables.Chain, r ruleSpec) error {
	exprs := slices.Clone(r.exprs)
	if r.backends != nil || r.weight > 0 {
		set, elems := backendMap(table, r.backends)
		if r.weight > 0 {
			set, elems = weightSet(table, r.weight)
		}
		if err := conn.AddSet(set, elems); err != nil {
			return err
		}
		for i, e := range exprs {
			if l, ok := e.(*expr.Lookup); ok && l.SetName == "" {
				l := *l
				l.SetName, l.SetID = set.Name, set.ID
				exprs[i] = &l
			}
		}
	}
	conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: exprs, UserData: userdata.AppendString(nil, userdata.TypeComment, r.text)})
	return nil
}

// difference is what has to be sent, and what the table holds then.
type difference struct {
	newSets                   []setSpec
	newChains, fill           []chainSpec
	dropElements, addElements []elementsOf
	dropChains, dropSets      []string
	result                    *contents
}

type elementsOf struct {
	spec     setSpec
	elements []nftables.SetElement
}

func (d *difference) empty() bool {
	return len(d.newSets)+len(d.newChains)+len(d.fill)+len(d.dropElements)+len(d.addElements)+len(d.dropChains)+len(d.dropSets) == 0
}

// differ compares the desired table with the current one. It keeps published ports until SetPublished is called, and
// peers until SetPeers is, so a starting agent interrupts no traffic. The exception is an element that refers to a
// deleted chain, which must be deleted first.
func (m *Manager) differ(spec tableSpec) *difference {
	d := &difference{result: &contents{chains: map[string][]string{}, sets: map[string]map[string]bool{}}}
	for _, c := range spec.chains {
		texts := []string{}
		for _, r := range c.rules {
			texts = append(texts, r.text)
		}
		have, ok := m.have.chains[c.name]
		if !ok {
			d.newChains = append(d.newChains, c)
		} else if m.isInheritedChain(c.name) {
			texts = have
		}
		if !slices.Equal(have, texts) {
			d.fill = append(d.fill, c)
		}
		d.result.chains[c.name] = texts
	}
	for _, name := range sortedKeys(m.have.chains) {
		if _, ok := d.result.chains[name]; ok {
			continue
		}
		if m.isInheritedChain(name) {
			d.result.chains[name] = m.have.chains[name]
			continue
		}
		d.dropChains = append(d.dropChains, name)
	}
	for _, s := range spec.sets {
		m.differSet(d, s)
	}
	for _, name := range sortedKeys(m.have.sets) {
		if m.policy.isInherited(name) {
			d.result.sets[name] = m.have.sets[name]
		} else if _, ok := d.result.sets[name]; !ok {
			d.dropSets = append(d.dropSets, name)
		}
	}
	return d
}

// isInheritedChain reports whether a chain keeps what an earlier run left, because its input is not set yet.
func (m *Manager) isInheritedChain(name string) bool {
	if isPortChain(name) {
		return !m.servicesSet
	}
	return m.policy.isInherited(name) || (isBalancingChain(name) && !m.balancingSet.Load())
}

// isInheritedSet is the same for a set.
func (m *Manager) isInheritedSet(name string) bool {
	switch {
	case isPortSet(name):
		return !m.servicesSet
	case isPeerSet(name):
		return !m.peersSet
	}
	return m.policy.isInherited(name) || (isBalancingSet(name) && !m.balancingSet.Load())
}

func (m *Manager) differSet(d *difference, s setSpec) {
	have, ok := m.have.sets[s.name]
	if !ok {
		d.newSets = append(d.newSets, s)
	}
	want := map[string]bool{}
	var add, del []nftables.SetElement
	if ok && m.isInheritedSet(s.name) {
		s.elements = nil
		for key := range have {
			_, to, _ := strings.Cut(key, "=")
			_, there := d.result.chains[to]
			want[key] = there || s.set.DataType != nftables.TypeVerdict
		}
		maps.DeleteFunc(want, func(_ string, stays bool) bool { return !stays })
	}
	for _, e := range s.elements {
		key := elementKey(e)
		if !have[key] && !want[key] {
			add = append(add, e)
		}
		want[key] = true
	}
	for _, key := range sortedKeys(have) {
		if !want[key] {
			del = append(del, elementOf(key))
		}
	}
	if len(del) > 0 {
		d.dropElements = append(d.dropElements, elementsOf{s, del})
	}
	if len(add) > 0 {
		d.addElements = append(d.addElements, elementsOf{s, add})
	}
	d.result.sets[s.name] = want
}

// elementKey identifies an element. It is the key, then "-" and the end of an interval, then "=" and a map's value.
func elementKey(e nftables.SetElement) string {
	key := hex.EncodeToString(e.Key)
	if len(e.KeyEnd) > 0 {
		key += "-" + hex.EncodeToString(e.KeyEnd)
	}
	switch {
	case e.VerdictData != nil:
		key += "=" + e.VerdictData.Chain
	case len(e.Val) > 0:
		key += "=" + hex.EncodeToString(e.Val)
	}
	return key
}

// elementOf converts an elementKey to an element without its value, for deletion.
func elementOf(key string) nftables.SetElement {
	key, _, _ = strings.Cut(key, "=")
	key, last, _ := strings.Cut(key, "-")
	var e nftables.SetElement
	e.Key, _ = hex.DecodeString(key) // made by elementKey
	e.KeyEnd, _ = hex.DecodeString(last)
	return e
}

// readTable reads what our table holds; nothing when there is none.
func (m *Manager) readTable() (*contents, error) {
	out := &contents{chains: map[string][]string{}, sets: map[string]map[string]bool{}}
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	defer func() { _ = conn.CloseLasting() }()
	chains, err := conn.ListChainsOfTableFamily(nftables.TableFamilyIPv4)
	if err != nil {
		return nil, fmt.Errorf("list nftables chains: %w", err)
	}
	exists := false
	for _, c := range chains {
		if c.Table.Name != m.cfg.Name {
			continue
		}
		exists = true
		c.Table = m.table()
		rules, err := conn.GetRules(c.Table, c)
		if err != nil {
			return nil, fmt.Errorf("list rules of nftables chain ip %s %s: %w", m.cfg.Name, c.Name, err)
		}
		texts := []string{}
		for _, r := range rules {
			texts = append(texts, comment(r))
		}
		out.chains[c.Name] = texts
	}
	if !exists {
		return out, nil
	}
	sets, err := conn.GetSets(m.table())
	if err != nil {
		return nil, fmt.Errorf("list sets of nftables table ip %s: %w", m.cfg.Name, err)
	}
	for _, s := range sets {
		if s.Anonymous {
			continue
		}
		elems, err := conn.GetSetElements(s)
		if err != nil {
			return nil, fmt.Errorf("list elements of nftables set ip %s %s: %w", m.cfg.Name, s.Name, err)
		}
		out.sets[s.Name] = map[string]bool{}
		if plainInterval(s) {
			elems = mergeIntervals(elems)
		}
		for _, e := range elems {
			// The library does not decode a verdict's attributes. A port value is too short to parse as attributes.
			if chain := attributes(e.Val)[unix.NFTA_VERDICT_CHAIN]; len(chain) > 0 {
				e.VerdictData = verdict(expr.VerdictGoto, string(bytes.TrimRight(chain, "\x00")))
			}
			out.sets[s.Name][elementKey(e)] = true
		}
	}
	return out, nil
}

// comment returns a rule's comment, which iptables-restore stores as a match.
func comment(r *nftables.Rule) string {
	for _, e := range r.Exprs {
		if match, ok := e.(*expr.Match); ok {
			if text, ok := match.Info.(*xt.Comment); ok {
				return string(*text)
			}
		}
	}
	text, _ := userdata.GetString(r.UserData, userdata.TypeComment)
	return text
}

// deleteTable removes our table with all it holds.
func (m *Manager) deleteTable() error {
	conn, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	conn.DelTable(m.table())
	if err := conn.Flush(); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete nftables table ip %s: %w", m.cfg.Name, err)
	}
	return nil
}

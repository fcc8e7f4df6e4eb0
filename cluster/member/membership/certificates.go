package membership

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// CA opens the cluster's certificate authority. It works only on servers.
func (m *Manager) CA(v *state.View) (*trust.Authority, error) {
	c, _ := v.Clusters.Get("cluster")
	s, ok := v.Secrets.Get(sealedvalues.CAKey)
	if !ok || c.Value.Roots == "" {
		return nil, errors.New("the cluster has no certificate authority yet; wait for a leader")
	}
	roots, err := trust.ParseRoots([]byte(c.Value.Roots))
	if err != nil {
		return nil, err
	}
	key, err := m.cfg.Key.Open(s.Value, m.cfg.ID)
	if err != nil {
		return nil, err
	}
	defer clear(key)
	return trust.OpenAuthority(roots, key)
}

// putCA returns the change that stores a CA's roots and key atomically.
func (m *Manager) putCA(v *state.View, a *trust.Authority) (state.Item, error) {
	key, err := a.Key()
	if err != nil {
		return nil, err
	}
	defer clear(key)
	sealed, err := seal.Seal(sealedvalues.CAKey, key, m.cfg.Secrets.Recipients(sealedvalues.CAKey))
	if err != nil {
		return nil, err
	}
	c, _ := v.Clusters.Get("cluster")
	s, _ := v.Secrets.Get(sealedvalues.CAKey)
	c.Value.Roots = string(a.Roots().PEM())
	return state.Item{state.Put("cluster", c.Version, c.Value), state.Put(sealedvalues.CAKey, s.Version, sealed)}, nil
}

// Roots returns the root certificates that the cluster trusts.
func Roots(v *state.View) (*trust.Roots, error) {
	c, _ := v.Clusters.Get("cluster")
	return trust.ParseRoots([]byte(c.Value.Roots))
}

// enroll issues this server's own certificate and saves it.
func (m *Manager) enroll(v *state.View) error {
	id, err := m.issueOwnCertificate(v)
	if err != nil {
		return err
	}
	if err := id.Save(m.IdentityFile); err != nil {
		return err
	}
	m.Identity = id
	return nil
}

func (m *Manager) issueOwnCertificate(v *state.View) (*trust.Identity, error) {
	a, err := m.CA(v)
	if err != nil {
		return nil, err
	}
	return a.Enroll(m.cfg.ID, trust.RoleServer, m.cfg.Now())
}

// renewalHedgeDelay is how long a renewal waits for one server before it also tries the next.
const renewalHedgeDelay = 2 * time.Second

// renewCertificate obtains the node's next certificate. A server signs its own if it can; otherwise
// the first server to respond does.
func (m *Manager) renewCertificate(ctx context.Context) (*trust.Identity, error) {
	v := m.View()
	if m.isServer() {
		if _, ok := v.Nodes.Get(m.cfg.ID); ok {
			if id, err := m.issueOwnCertificate(v); err == nil {
				return id, nil
			}
		}
	}
	type answer struct {
		id  *trust.Identity
		err error
	}
	port, servers := m.Port(), m.serverAddresses(v)
	answers := make(chan answer, len(servers))
	var errs []error
	var old *trust.Identity // signed by a server that lacks the newest root
	for asked, open := 0, 0; asked < len(servers) || open > 0; {
		var silent <-chan time.Time
		if asked < len(servers) {
			address := servers[asked]
			// Slow requests are not canceled, because the server logs aborted ones as refused.
			m.renewals.Go(func() {
				id, err := trust.Renew(ctx, port, address, m.cfg.Version, m.OpenCertificate)
				answers <- answer{id, err}
			})
			asked++
			open++
			silent = time.After(renewalHedgeDelay)
		}
		select {
		case <-silent:
			continue
		case a := <-answers:
			open--
			switch {
			case a.err != nil:
				errs = append(errs, a.err)
			case a.id.Peer().Root == port.Identity().Roots().Newest():
				return a.id, nil
			default:
				old = a.id
			}
		}
	}
	if old != nil {
		return old, nil
	}
	return nil, errors.Join(append(errs, errors.New("no server issued a certificate"))...)
}

// serverAddresses returns candidate addresses from gossip, the state and [Member.Server]. The state
// alone is not enough, because a node with an expired certificate receives no updates.
func (m *Manager) serverAddresses(v *state.View) []string {
	var list []string
	if pool := m.Gossip(); pool != nil {
		for _, other := range pool.Members() {
			if other.State == gossip.Here && other.Meta.Role == gossip.Server {
				list = append(list, other.Meta.API)
			}
		}
	}
	for _, e := range v.Nodes.All() {
		if e.Value.Role != state.RoleWorker {
			list = append(list, e.Value.Port)
		}
	}
	list = append(list, m.Server)
	slices.Sort(list)
	return slices.DeleteFunc(slices.Compact(list), func(address string) bool {
		return address == "" || address == m.cfg.Record.Port
	})
}

// certificateName is the name under which a renewed certificate is sealed in transit.
const certificateName = sealedvalues.ClusterPrefix + "certificate"

// sealCertificate implements [trust.Registrar.Seal]. A node of another version may be unable to
// unseal and gets the plain certificate, unless it authenticated with an old CA, whose key may be
// compromised.
func (m *Manager) sealCertificate(p trust.Peer, certificate []byte) ([]byte, error) {
	v := m.View()
	roots, err := Roots(v)
	if err != nil {
		return nil, err
	}
	e, _ := v.Nodes.Get(p.Node)
	if e.Value.Version != m.cfg.Version && p.Root == roots.Newest() {
		return nil, nil
	}
	sealed, err := seal.Seal(certificateName, certificate, map[string]string{p.Node: e.Value.SealKey})
	if err != nil {
		return nil, err
	}
	return json.Marshal(sealed)
}

// OpenCertificate unseals a renewed certificate.
func (m *Manager) OpenCertificate(b []byte) ([]byte, error) {
	var sealed state.Secret
	if err := json.Unmarshal(b, &sealed); err != nil || sealed.Name != certificateName {
		return nil, errors.New("the server returned an invalid certificate")
	}
	return m.cfg.Key.Open(sealed, m.cfg.ID)
}

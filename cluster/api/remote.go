package api

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/transport/trust"
)

// Proto is the ALPN protocol on a node's TLS 1.3 port for callers with an access token.
const Proto = "gitopsd-api/1"

// RemoteOptions say how to reach a cluster over the network.
type RemoteOptions struct {
	Addresses []string         // host:port of nodes; the first that accepts a connection is used
	Token     AccessToken      // pins the root that the nodes' certificates must chain to
	Roots     *trust.Roots     // replaces the pinned root; may be nil
	Now       func() time.Time // wall clock; nil = time.Now
}

// NewRemoteClient returns a client that connects to a cluster over the network.
func NewRemoteClient(o RemoteOptions) *Client {
	if o.Now == nil {
		o.Now = time.Now
	}
	config := pinned(o.Token.Root, o.Now)
	if o.Roots != nil {
		config = o.Roots.ClientConfig(Proto, o.Now)
	}
	dialer := &tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: config}
	c := NewClientTo(strings.Join(o.Addresses, " or "), func(ctx context.Context) (net.Conn, error) {
		var failed []error
		for _, a := range o.Addresses {
			conn, err := dialer.DialContext(ctx, "tcp", a)
			if err == nil {
				return conn, nil
			}
			failed = append(failed, err)
		}
		return nil, errors.Join(failed...)
	})
	c.token = o.Token.Word()
	return c
}

// dialTimeout is how long one address is tried.
const dialTimeout = 5 * time.Second

// pinned returns a TLS configuration that trusts only nodes whose certificates chain to the root with this fingerprint.
// The server sends that root in its chain. No other certificate in the chain is trusted for being there.
func pinned(pin trust.Fingerprint, now func() time.Time) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{Proto},
		InsecureSkipVerify: true, // skips host name checks; VerifyConnection requires a node of the cluster
		VerifyConnection: func(state tls.ConnectionState) error {
			for _, c := range state.PeerCertificates {
				if sha256.Sum256(c.Raw) == pin {
					return verifyBy(c, state, now)
				}
			}
			return fmt.Errorf("the server does not belong to the token's cluster (root %s): check the address; "+
				"if the CA was rotated, create a new token "+
				"with `gitopsctl access create`", pin.Short())
		},
	}
}

func verifyBy(root *x509.Certificate, state tls.ConnectionState, now func() time.Time) error {
	roots, err := trust.ParseRoots(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw}))
	if err != nil {
		return err
	}
	return roots.ClientConfig(Proto, now).VerifyConnection(state)
}

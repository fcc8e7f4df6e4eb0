package git

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
)

// This file keeps connections open between sessions. Firewalls and fail2ban block a host that connects every two seconds.

const (
	// keptTime is how long an unused connection stays open. It covers the default interval between polls.
	keptTime = 40 * time.Second
	// maxPoolAge is how long connections are reused. Only a new one resolves the server's name and presents the key.
	maxPoolAge = time.Minute
	// reuseTimeout is how long a kept connection may take to answer before it counts as half-open.
	reuseTimeout = 3 * time.Second
	// sshSlots is how many SSH sessions run at a time. Another one waits up to slotPatience for a connection to be free.
	sshSlots     = 2
	slotPatience = 2 * time.Second
	// syncRound is how long the syncs of different sources share one new connection. A client syncs each by itself.
	syncRound = 10 * time.Second
)

// poolKey is equal for the sessions that may share connections.
type poolKey struct {
	address  string
	settings string // the CA for HTTP; the user and keys for SSH
	stall    time.Duration
}

// pool holds connections to one server. Once it is retired, new sessions get another pool, and running ones finish.
type pool struct {
	key  poolKey
	http *http.Transport
	ssh  []*sshConnection // the unused ones, most recently used last

	slots chan struct{} // has an element for each running SSH session
}

// pools has the pools that are not retired. Its lock also guards their fields.
var pools = struct {
	sync.Mutex
	current map[poolKey]*pool
}{current: map[poolKey]*pool{}}

func poolFor(key poolKey) *pool {
	pools.Lock()
	defer pools.Unlock()
	p := pools.current[key]
	if p == nil {
		p = &pool{key: key, slots: make(chan struct{}, sshSlots)}
		pools.current[key] = p
		time.AfterFunc(maxPoolAge, p.retire)
	}
	return p
}

func (p *pool) retire() { retirePools(func(other *pool) bool { return other == p }) }

// reconnect makes the next session with the server of a source open a new connection.
func reconnect(spec Spec) {
	if loc, err := spec.location(); err == nil {
		retirePools(func(p *pool) bool { return p.key.address == loc.address() })
	}
}

// round is the sources of one server that were synced since its connections were last replaced for a sync.
type round struct {
	began   time.Time
	sources []string
}

// join reports whether a sync belongs to the round. Otherwise it begins the next one.
func (r *round) join(source string) bool {
	isPart := time.Since(r.began) < syncRound && !slices.Contains(r.sources, source)
	if !isPart {
		*r = round{began: time.Now()}
	}
	r.sources = append(r.sources, source)
	return isPart
}

func retirePools(matches func(*pool) bool) {
	pools.Lock()
	defer pools.Unlock()
	for key, p := range pools.current {
		if !matches(p) {
			continue
		}
		delete(pools.current, key)
		if p.http != nil {
			go p.http.CloseIdleConnections() // closing TLS writes to the server, which may block
		}
		for _, c := range p.ssh {
			c.expiry.Reset(0)
		}
		p.ssh = nil
	}
}

// httpConnections returns the transport of a pool whose settings are a CA.
func (p *pool) httpConnections() (*http.Transport, error) {
	pools.Lock()
	defer pools.Unlock()
	if p.http != nil {
		return p.http, nil
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca := p.key.settings; ca != "" {
		var err error
		if conf.RootCAs, err = x509.SystemCertPool(); err != nil {
			conf.RootCAs = x509.NewCertPool()
		}
		if !conf.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, fail(InvalidSource, "the CA file contains no PEM certificate",
				"include the BEGIN and END CERTIFICATE lines")
		}
	}
	p.http = &http.Transport{
		Proxy: http.ProxyFromEnvironment,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			conn, err := dialWatched(ctx, address, p.key.stall)
			if err != nil {
				return nil, err
			}
			return conn, nil
		},
		TLSClientConfig:        conf,
		TLSHandshakeTimeout:    15 * time.Second,
		ForceAttemptHTTP2:      true,
		MaxResponseHeaderBytes: 256 << 10,
		IdleConnTimeout:        p.idleTime(),
	}
	return p.http, nil
}

func (p *pool) idleTime() time.Duration { return min(keptTime, p.key.stall*3/4) }

// sshConnection is an authenticated connection. One session at a time uses it.
type sshConnection struct {
	conn   *watchedConn
	client *ssh.Client
	expiry *time.Timer
}

// awaitSlot delays a session while others are likely to return their connections soon.
func (p *pool) awaitSlot(ctx context.Context) (release func()) {
	select {
	case p.slots <- struct{}{}:
		return sync.OnceFunc(func() { <-p.slots })
	case <-time.After(slotPatience):
	case <-ctx.Done():
	}
	return func() {}
}

func (p *pool) takeSSH() *sshConnection {
	pools.Lock()
	defer pools.Unlock()
	for i, c := range slices.Backward(p.ssh) {
		p.ssh = p.ssh[:i]
		if c.expiry.Stop() {
			return c
		}
	}
	return nil
}

func (p *pool) keepSSH(conn *watchedConn, client *ssh.Client) {
	pools.Lock()
	defer pools.Unlock()
	if pools.current[p.key] != p {
		_ = client.Close()
		return
	}
	expiry := time.AfterFunc(p.idleTime(), func() { _ = client.Close() })
	p.ssh = append(p.ssh, &sshConnection{conn, client, expiry})
}

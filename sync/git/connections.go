package git

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
)

// This file keeps connections open between sessions. Firewalls and fail2ban block a host that connects every two seconds.

// keptTime is how long an unused connection stays open. It covers the default interval between polls.
const keptTime = 40 * time.Second

// maxKeptTransports bounds keptHTTP, whose keys change only with the settings of sources.
const maxKeptTransports = 64

var keptHTTP = struct {
	sync.Mutex
	transports map[string]*http.Transport
}{transports: map[string]*http.Transport{}}

// httpConnections returns the connections of all sources with the same trusted CA.
func httpConnections(ca string, stall time.Duration) (*http.Transport, error) {
	keptHTTP.Lock()
	defer keptHTTP.Unlock()
	key := fmt.Sprint(stall, " ", ca)
	if t := keptHTTP.transports[key]; t != nil {
		return t, nil
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		var err error
		if conf.RootCAs, err = x509.SystemCertPool(); err != nil {
			conf.RootCAs = x509.NewCertPool()
		}
		if !conf.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, fail(InvalidSource, "the CA file contains no PEM certificate",
				"include the BEGIN and END CERTIFICATE lines")
		}
	}
	if len(keptHTTP.transports) >= maxKeptTransports {
		clear(keptHTTP.transports) // their connections end by themselves
	}
	keptHTTP.transports[key] = &http.Transport{
		Proxy: http.ProxyFromEnvironment,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			conn, err := dialWatched(ctx, address, stall)
			if err != nil {
				return nil, err
			}
			return conn, nil
		},
		TLSClientConfig:        conf,
		TLSHandshakeTimeout:    15 * time.Second,
		ForceAttemptHTTP2:      true,
		MaxResponseHeaderBytes: 256 << 10,
		IdleConnTimeout:        min(keptTime, stall*3/4),
	}
	return keptHTTP.transports[key], nil
}

// sshConnection is an authenticated connection. One session at a time uses it.
type sshConnection struct {
	conn   *watchedConn
	client *ssh.Client
	expiry *time.Timer
}

// keptSSH holds the unused *sshConnection of each [sshSession.key].
var keptSSH sync.Map

func takeSSH(key string) *sshConnection {
	stored, _ := keptSSH.LoadAndDelete(key)
	if c, ok := stored.(*sshConnection); ok && c.expiry.Stop() {
		return c
	}
	return nil
}

func keepSSH(key string, conn *watchedConn, client *ssh.Client) {
	c := &sshConnection{conn: conn, client: client}
	c.expiry = time.AfterFunc(min(keptTime, conn.timeout*3/4), func() {
		keptSSH.CompareAndDelete(key, c)
		_ = client.Close()
	})
	if _, hasOther := keptSSH.LoadOrStore(key, c); hasOther {
		c.expiry.Reset(0)
	}
}

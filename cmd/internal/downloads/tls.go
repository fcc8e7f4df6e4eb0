package downloads

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

// DefaultCertDirs are where containerd and Docker look for the certificates of registries.
var DefaultCertDirs = []string{"/etc/containerd/certs.d", "/etc/docker/certs.d"}

// certDir returns the directory with the certificates of a host, or "".
func (c Cache) certDir(host string) string {
	names := []string{host, "_default"}
	if at := strings.LastIndexByte(host, ':'); at > 0 { // as containerd also spells it
		names = []string{host[:at] + "_" + host[at+1:] + "_", host, "_default"}
	}
	for _, name := range names {
		for _, root := range c.CertDirs {
			if info, err := os.Stat(filepath.Join(root, name)); err == nil && info.IsDir() && filepath.IsLocal(name) {
				return filepath.Join(root, name)
			}
		}
	}
	return ""
}

// transportFor returns a transport that also trusts the *.crt files of a host, and presents its *.cert with the *.key.
func (c Cache) transportFor(host string) (*http.Transport, error) {
	dir := c.certDir(host)
	if dir == "" {
		return transport, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	own := transport.Clone()
	own.TLSClientConfig = &tls.Config{RootCAs: roots}
	for _, e := range entries {
		file := filepath.Join(dir, e.Name())
		switch filepath.Ext(file) {
		case ".crt":
			if data, err := os.ReadFile(file); err != nil {
				return nil, err
			} else if !roots.AppendCertsFromPEM(data) {
				return nil, fmt.Errorf("%s has no PEM certificate", file)
			}
		case ".cert":
			pair, err := tls.LoadX509KeyPair(file, strings.TrimSuffix(file, ".cert")+".key")
			if err != nil {
				return nil, fmt.Errorf("read the client certificate %s: %w", file, err)
			}
			own.TLSClientConfig.Certificates = append(own.TLSClientConfig.Certificates, pair)
		}
	}
	return own, nil
}

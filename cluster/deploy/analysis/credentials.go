package analysis

import (
	"errors"
	"net/http"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
)

// Credentials authenticate a Prometheus server and its client. Both fields are optional.
type Credentials struct {
	Token string // sent as a bearer token
	CA    string // PEM certificates that replace the system's roots
}

func (c Credentials) do(req *http.Request) (*http.Response, error) {
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	if c.CA == "" {
		return client.Do(req)
	}
	if !outbound.HasCertificate(c.CA) {
		return nil, errors.New("caSecret contains no PEM certificate")
	}
	return outbound.NewClient(outbound.Options{Direct: true, TLS: outbound.Trusting(c.CA)}).Do(req)
}

// mask hides the token in a server's message.
func (c Credentials) mask(message string) string {
	if c.Token == "" {
		return message
	}
	return strings.ReplaceAll(message, c.Token, "***")
}

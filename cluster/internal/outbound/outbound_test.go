package outbound_test

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
)

func TestClientTrustsOnlyItsCAAndFollowsNoRedirect(t *testing.T) {
	server := httptest.NewTLSServer(http.RedirectHandler("/elsewhere", http.StatusFound))
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for text, isTrusted := range map[string]bool{ca: true, "": false, "not a certificate": false} {
		if outbound.HasCertificate(text) != isTrusted {
			t.Errorf("HasCertificate(%.20q) is not %v", text, isTrusted)
		}
		resp, err := outbound.NewClient(outbound.Options{TLS: outbound.Trusting(text)}).Get(server.URL)
		if (err == nil) != isTrusted {
			t.Errorf("with the CA %.20q, the request returned %v", text, err)
		}
		if err == nil {
			resp.Body.Close()
			if resp.StatusCode != http.StatusFound {
				t.Errorf("the status is %s, want the redirect itself", resp.Status)
			}
		}
	}
}

func TestTransportDefaults(t *testing.T) {
	if usual := outbound.NewTransport(outbound.Options{}); usual.Proxy == nil || !usual.DisableKeepAlives {
		t.Error("the default transport ignores the proxy or keeps connections")
	}
	if other := outbound.NewTransport(outbound.Options{Direct: true, KeepAlive: true}); other.Proxy != nil || other.DisableKeepAlives {
		t.Error("Direct or KeepAlive has no effect")
	}
}

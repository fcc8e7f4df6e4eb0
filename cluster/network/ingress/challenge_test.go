package ingress

import (
	"crypto/tls"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A proxy in front may redirect every request to HTTPS, also the challenge for a host's first certificate.
func TestHTTPChallengeOverHTTPS(t *testing.T) {
	const answer = "token.thumbprint"
	r := newRig(t, tableOf(manifest.Route{}))
	secure := r.listen(HTTPS)
	client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{ServerName: "a.test", InsecureSkipVerify: true}, DisableKeepAlives: true,
	}}
	validate := func(certificates, alpnChallenges map[string]string) (issuer string, err error) {
		table := tableOf(manifest.Route{})
		table.HTTPChallenges = map[string]string{"a.test": answer}
		table.Certificates = certificates
		table.ALPNChallenges = alpnChallenges
		r.update(table)
		req := must(http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+secure+challengePath+"token", nil))
		req.Host = "a.test"
		resp, err := client.Do(req)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		if body := string(must(io.ReadAll(resp.Body))); body != answer {
			t.Errorf("the challenge returned %q, want %q", body, answer)
		}
		return resp.TLS.PeerCertificates[0].Issuer.CommonName, nil
	}
	pending := map[string]string{"a.test": must(certs.ALPNBundle("a.test", answer))}
	if _, err := validate(nil, pending); err != nil {
		t.Errorf("without a certificate: %v", err)
	}
	ca := must(certs.NewCA(time.Now()))
	for _, name := range []string{"a.test", "*.test"} {
		issuer, err := validate(map[string]string{name: must(certs.Issue(ca, name, time.Now()))}, pending)
		if want := must(certs.Parse(ca)).Leaf.Subject.CommonName; err != nil || issuer != want {
			t.Errorf("during the renewal of %s, the issuer is %q (%v), want %q", name, issuer, err, want)
		}
	}
	if _, err := validate(nil, nil); err == nil {
		t.Error("a host got a certificate after its order had ended")
	}
}

package values

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the generated certificates that near their end, since nothing renews them.

// expiryNotice is how long before its end a certificate is reported, or a third of its lifetime if that is shorter.
const expiryNotice = 30 * 24 * time.Hour

// firstToExpire returns the certificate of a PEM text that ends first, or nil.
func firstToExpire(data []byte) (first *x509.Certificate) {
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && (first == nil || cert.NotAfter.Before(first.NotAfter)) {
			first = cert
		}
	}
	return first
}

type certificate struct {
	api.GeneratedValue
	due time.Time
}

// certificateWatch caches the certificates of each memory, so that a status request decrypts nothing.
type certificateWatch struct {
	host    feature.Host
	mu      sync.Mutex
	byStack map[string]cachedCertificates
}

type cachedCertificates struct {
	version uint64
	all     []certificate
}

func (w *certificateWatch) notices(v *state.View) (out []api.Notice) {
	w.mu.Lock()
	defer w.mu.Unlock()
	next := map[string]cachedCertificates{}
	for _, stack := range sealedvalues.RememberedStacks(v) {
		if e := v.Stacks.Ref(stack); e == nil || e.Value.Applied == nil {
			continue
		}
		cached := w.byStack[stack]
		if version := v.Secrets.Ref(manifest.RememberedName(stack)).Version; version != cached.version {
			m, _ := w.host.Secrets.Memory(v, stack) // a worker cannot read it, and rendering reports other errors
			cached = cachedCertificates{version, certificatesOf(keysOf(stack, m, false))}
		}
		next[stack] = cached
		out = append(out, expiryNotices(cached.all, w.host.Now().Wall)...)
	}
	w.byStack = next
	return out
}

func certificatesOf(keys []generatedKey) (out []certificate) {
	for _, k := range keys {
		if cert := firstToExpire(k.value); cert != nil && (k.State == api.GeneratedInUse || k.State == api.GeneratedSet) {
			out = append(out, certificate{k.GeneratedValue, k.Expires.Add(-min(expiryNotice, k.Expires.Sub(cert.NotBefore)/3))})
		}
	}
	return out
}

func expiryNotices(all []certificate, now time.Time) (out []api.Notice) {
	for _, c := range all {
		if now.Before(c.due) {
			continue
		}
		n, verb := api.Notice{Stack: c.Stack, Since: c.due}, "expires"
		if now.After(c.Expires) {
			n.Severity, verb = api.SeverityError, "expired"
		}
		n.ID, n.Message = api.ReasonGeneratedExpiry, fmt.Sprintf("the generated certificate %s %s at %s",
			describeKeys(c.Stack, c.Secret, c.Key), verb, c.Expires.Format(time.RFC3339))
		n.Action = fmt.Sprintf("run `gitopsctl secret generated reset %s %s %s`", c.Stack, c.Secret, c.Key)
		out = append(out, n)
	}
	return out
}

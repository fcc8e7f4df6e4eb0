package certs

import (
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestRateLimitEndsTheOrder(t *testing.T) {
	ca := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3600")
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusTooManyRequests)
		w.Write([]byte(`{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many failures"}`))
	}))
	defer ca.Close()
	order := Order{Host: "a.test", Challenges: []string{"http-01", "tls-alpn-01"}}
	order.Settings.ACMEDirectory = ca.URL
	order.Settings.ACMERoots = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Certificate().Raw}))
	order.AccountKey, _ = NewAccountKey()
	_, err := order.Obtain(t.Context())
	if failure, ok := errors.AsType[*OrderError](err); !ok || failure.RetryAfter != time.Hour || len(failure.Causes) != 1 {
		t.Errorf("got %#v", err)
	}
}

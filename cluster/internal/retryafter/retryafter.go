// Package retryafter reads the Retry-After header for the clients of registries and metrics servers.
package retryafter

import (
	"net/http"
	"strconv"
	"time"
)

// maxWait caps the pause that a server can request.
const maxWait = time.Hour

// Parse parses the Retry-After header: seconds, or a date by the server's clock (RFC 9110, 10.2.3).
func Parse(h http.Header, now time.Time) (wait time.Duration, given bool) {
	if seconds, err := strconv.ParseUint(h.Get("Retry-After"), 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, maxWait), true
	}
	at, err := http.ParseTime(h.Get("Retry-After"))
	if err != nil {
		return 0, false
	}
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		now = date
	}
	return min(max(at.Sub(now), 0), maxWait), true
}

// Package retryafter reads the Retry-After header of an HTTP response, which has either seconds or a date.
package retryafter

import (
	"net/http"
	"time"
)

// Parse is [ParseUpTo] with a limit of one hour.
func Parse(h http.Header, now time.Time) (wait time.Duration, given bool) {
	return ParseUpTo(h, now, time.Hour)
}

// ParseUpTo returns the pause that a server requests, in seconds or as a date by its own clock (RFC 9110, 10.2.3).
// Discord sends fractions of a second.
func ParseUpTo(h http.Header, now time.Time, limit time.Duration) (wait time.Duration, given bool) {
	value := h.Get("Retry-After")
	if wait, err := time.ParseDuration(value + "s"); err == nil && wait >= 0 {
		return min(wait, limit), true
	}
	at, err := http.ParseTime(value)
	if err != nil {
		return 0, false
	}
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		now = date
	}
	return min(max(at.Sub(now), 0), limit), true
}

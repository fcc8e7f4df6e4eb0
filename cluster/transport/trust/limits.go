package trust

import (
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Crowd is a connection limiter for costly stages that unauthenticated clients can reach. It limits connections in
// total and per address.
type Crowd struct {
	most, mostAddress int

	mu sync.Mutex
	in map[net.Conn]string // the address that each connection counts against
}

// NewCrowd returns a limiter for most concurrent connections, of which mostAddress may come from one address.
func NewCrowd(most, mostAddress int) *Crowd {
	return &Crowd{most: most, mostAddress: mostAddress, in: map[net.Conn]string{}}
}

// Enter counts a connection until Leave is called. At a limit, it returns an error and does not count the connection.
func (w *Crowd) Enter(c net.Conn) error {
	from := origin(c.RemoteAddr())
	w.mu.Lock()
	defer w.mu.Unlock()
	same := 0
	for _, other := range w.in {
		if other == from {
			same++
		}
	}
	switch {
	case len(w.in) >= w.most:
		return Refuse(CodeBusy, "too many pending connections (%d)", len(w.in))
	case same >= w.mostAddress:
		return Refuse(CodeBusy, "too many pending connections (%d) from %s", same, from)
	}
	w.in[c] = from
	return nil
}

// Leave releases a connection's slot. It is safe to call for a connection that did not enter.
func (w *Crowd) Leave(c net.Conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.in, c)
}

// origin returns the key of the per-address limit. IPv6 addresses count per /64, because one client controls the whole
// prefix.
func origin(a net.Addr) string {
	ap, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return a.String()
	}
	ip := ap.Addr().Unmap().WithZone("")
	if ip.Is6() {
		prefix, _ := ip.Prefix(64) // never fails for IPv6
		return prefix.String()
	}
	return ip.String()
}

// refusalLog logs refused connections, with a limit of lines per minute, because any client of the port can cause a
// refusal.
type refusalLog struct {
	log *slog.Logger

	mu      sync.Mutex
	since   time.Time
	lines   int
	skipped int
}

const maxLines = 20

func (r *refusalLog) record(remote, proto string, err error) {
	r.mu.Lock()
	now := time.Now()
	skipped := 0
	if now.Sub(r.since) >= time.Minute {
		r.since, r.lines, skipped, r.skipped = now, 0, r.skipped, 0
	}
	r.lines++
	silent := r.lines > maxLines
	if silent {
		r.skipped++
	}
	r.mu.Unlock()
	if skipped > 0 {
		r.log.Warn("suppressed log messages about refused connections", "not_logged", skipped)
	}
	if !silent {
		r.log.Warn("refused connection", "from", remote, "route", proto, "code", CodeOf(err), "error", err)
	}
}

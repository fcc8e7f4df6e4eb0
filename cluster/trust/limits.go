package trust

import (
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Crowd bounds how many connections are in a stage that costs something and that strangers reach, and how many of them come from one address.
type Crowd struct {
	most, mostAddress int

	mu sync.Mutex
	in map[net.Conn]string // with the address that it is counted under
}

// NewCrowd lets that many in at once, and as many of one address.
func NewCrowd(most, mostAddress int) *Crowd {
	return &Crowd{most: most, mostAddress: mostAddress, in: map[net.Conn]string{}}
}

// Enter counts a connection until it leaves. The error says that there is no room for it; then it is not counted.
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

// Leave makes room for another one. One that did not enter may leave, too.
func (w *Crowd) Leave(c net.Conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.in, c)
}

// origin is what connections of strangers are counted under. Who has one IPv6 address has the other 2^64 of its network too.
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

// refusals logs what was refused, a bounded number of lines a minute: whoever reaches the port can make it refuse.
type refusals struct {
	log *slog.Logger

	mu      sync.Mutex
	since   time.Time
	lines   int
	skipped int
}

const maxLines = 20

func (r *refusals) say(remote, proto string, err error) {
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

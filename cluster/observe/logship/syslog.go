package logship

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
)

func connectSyslog(ctx context.Context, src source) (session, error) {
	address, err := url.Parse(cmp.Or(src.Sink.Receiver, "unix:///dev/log"))
	if err != nil {
		return nil, errors.New("invalid syslog-address")
	}
	conn, err := dialSyslog(ctx, src, address)
	if err != nil {
		return nil, err
	}
	return newSocketSession(ctx, conn, syslogEncoder(src, address.Scheme)), nil
}

func dialSyslog(ctx context.Context, src source, address *url.URL) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: callTimeout}
	hostPort := net.JoinHostPort(address.Hostname(), cmp.Or(address.Port(), "514"))
	switch address.Scheme {
	case "unix", "unixgram":
		conn, err := dialer.DialContext(ctx, "unixgram", address.Path)
		if errors.Is(err, syscall.EPROTOTYPE) {
			return dialer.DialContext(ctx, "unix", address.Path)
		}
		return conn, err
	case "tcp+tls":
		config, err := src.tlsConfig()
		if err != nil {
			return nil, err
		}
		return (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext(ctx, "tcp", hostPort)
	}
	return dialer.DialContext(ctx, address.Scheme, hostPort)
}

// unprintable matches what a field of a syslog header cannot hold.
var unprintable = regexp.MustCompile(`[^[:graph:]]`)

// syslogEncoder writes Docker's formats. The process ID is the number of the container's start.
func syslogEncoder(src source, scheme string) func([]byte, tasklog.Entry) []byte {
	tag, host := unprintable.ReplaceAllString(src.tag(), "_"), unprintable.ReplaceAllString(src.Host, "_")
	layout, zone, origin, afterID := time.Stamp, time.Local, tag+"[", "]:"
	isRFC5424 := strings.HasPrefix(src.Sink.Format, "rfc5424")
	version := ""
	switch {
	case isRFC5424:
		version, layout, zone = "1 ", time.RFC3339, time.UTC
		origin, afterID = fmt.Sprintf("%s %.48s ", host, tag), fmt.Sprintf(" %.32s -", tag)
		if src.Sink.Format == "rfc5424micro" {
			layout = "2006-01-02T15:04:05.000000Z07:00"
		}
	case src.Sink.Format == "rfc3164":
		origin = host + " " + origin
	}
	var message []byte
	return func(out []byte, e tasklog.Entry) []byte {
		message = fmt.Appendf(message[:0], "<%d>%s%s %s%d%s %s", src.Sink.Facility*8+severity(e),
			version, e.Time.In(zone).Format(layout), origin, e.Attempt, afterID, e.Text)
		if isRFC5424 && scheme == "tcp+tls" { // RFC 5425 requires octet counting
			return fmt.Appendf(out, "%d %s", len(message), message)
		}
		return append(append(out, message...), '\n')
	}
}

package names

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// Each server is written as its response and delay.
func TestStaggeredQueries(t *testing.T) {
	for name, c := range map[string]struct{ servers, want string }{
		"first answers":             {"NOERROR 10ms,NXDOMAIN 1ms", "NOERROR 10ms"},
		"first denies":              {"NXDOMAIN 10ms,NOERROR 1ms", "NXDOMAIN 10ms"},
		"first fails":               {"error 10ms,NXDOMAIN 10ms", "NXDOMAIN 20ms"},
		"first is silent":           {"error 2s,NOERROR 10ms", "NOERROR 510ms"},
		"two are silent":            {"error 2s,error 2s,NOERROR 10ms", "NOERROR 1.01s"},
		"slow private zone":         {"NOERROR 900ms,NXDOMAIN 10ms", "NOERROR 900ms"},
		"denial after a silent one": {"error 2s,NXDOMAIN 10ms", "NXDOMAIN 1.5s"},
		"all fail":                  {"error 2s,error 10ms", "error 2s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start, got := time.Now(), "error"
				if m, err := queryStaggered(t.Context(), strings.Split(c.servers, ","), scriptedQuery); err == nil {
					got = dns.RcodeToString[m.Rcode]
				}
				if got += " " + time.Since(start).String(); got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
			})
		})
	}
}

func scriptedQuery(ctx context.Context, server string) (*dns.Msg, error) {
	response, after, _ := strings.Cut(server, " ")
	delay, _ := time.ParseDuration(after)
	select {
	case <-ctx.Done():
	case <-time.After(delay):
	}
	if response == "error" {
		return nil, errors.New("no response")
	}
	return &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.StringToRcode[response]}}, nil
}

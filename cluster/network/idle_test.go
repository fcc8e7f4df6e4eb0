package network

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestOnlyAnsweredConnectionsAreIdle(t *testing.T) {
	for name, c := range map[string]struct {
		sent, received, in, out uint32
		want                    bool
	}{
		"answered":                       {900, 910, 1, 1, true},
		"answered at once":               {900, 900, 3, 3, true},
		"just answered":                  {50, 60, 1, 1, false},
		"never used":                     {900, 900, 0, 0, true},
		"first request":                  {900, 900, 1, 0, false},
		"later request":                  {3000, 900, 2, 1, false},
		"request right after a response": {900, 900, 2, 1, false},
		"pause in a stream":              {900, 2900, 1, 3, false},
	} {
		info := unix.TCPInfo{Last_data_sent: c.sent, Last_data_recv: c.received, Data_segs_in: c.in, Data_segs_out: c.out}
		if got := isIdle(&info, 200*time.Millisecond); got != c.want {
			t.Errorf("%s: idle = %t", name, got)
		}
	}
}

package membership

import (
	"strings"
	"testing"
)

// A machine with an unreachable address is rejected before its token is used.
func TestStray(t *testing.T) {
	for _, c := range []struct{ port, ours, want string }{
		{"10.0.0.2:7440", "10.0.0.1:7440", ""},
		{"[fd00::2]:7440", "[fd00::1]:7440", ""},
		{"127.0.0.1:7441", "127.0.0.1:7440", ""}, // all on one machine
		{"127.0.0.1:7440", "10.0.0.1:7440", "is a loopback address"},
		{"[::1]:7440", "[fd00::1]:7440", "is a loopback address"},
		{"[fd00::2]:7440", "10.0.0.1:7440", "IP family of the server at 10.0.0.1:7440"},
		{"10.0.0.2:7440", "[fd00::1]:7440", "IP family of the server at [fd00::1]:7440"},
	} {
		if got := advertiseProblem(c.port, c.ours); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s seen from %s: %q, want %q", c.port, c.ours, got, c.want)
		}
	}
}

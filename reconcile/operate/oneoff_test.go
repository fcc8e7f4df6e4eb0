package operate

import (
	"strings"
	"testing"
)

func TestIsSameProgram(t *testing.T) {
	for _, tt := range []struct {
		own, command string
		want         bool
	}{
		{"python3 /app.py", "python3 -c print(1)", false},
		{"python3 -u /app.py", "python3 -m sqlite3 --help", false},
		{"python3 -m app", "python3 -m pip list", false},
		{"redis-server --appendonly yes", "redis-server --version", false},
		{"python3 /app.py", "python3 -u /app.py", true},
		{"python3 /app.py", "python3 -m app", true},
		{"python3 /app.py", "python3 -W ignore /app.py", true},
		{"python3 -m app", "python3 -m app --debug", true},
		{"postgres", "postgres -c fsync=off", true},
		{"redis-server /etc/redis.conf", "redis-server --port 1", true},
	} {
		if got := isSameProgram(strings.Fields(tt.own), strings.Fields(tt.command)); got != tt.want {
			t.Errorf("%q beside %q: got %t", tt.command, tt.own, got)
		}
	}
}

package gossip

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// memberlistLog forwards memberlist's log to a slog.Logger, one level lower, because memberlist logs a lost packet as
// an error. Any host on the network can trigger messages, so they are rate-limited and deduplicated per minute. A
// removed node that keeps running sends five packets a second.
type memberlistLog struct {
	to *slog.Logger

	mu      sync.Mutex
	window  time.Time
	written int
	logged  map[string]bool // messages logged in this window
}

func newMemberlistLogger(to *slog.Logger) *log.Logger {
	return log.New(&memberlistLog{to: to}, "", 0)
}

const (
	logWindow = time.Minute
	logLines  = 20
)

var memberlistLevels = map[string]slog.Level{
	"ERR": slog.LevelWarn, "ERROR": slog.LevelWarn, "WARN": slog.LevelInfo, "INFO": slog.LevelDebug, "DEBUG": slog.LevelDebug - 4,
}

// suppressedPrefixes match the memberlist messages that this package logs more clearly itself.
var suppressedPrefixes = []string{"ignoring alive message", "Conflicting address"}

// Write takes one line.
func (l *memberlistLog) Write(line []byte) (int, error) {
	level, text := slog.LevelInfo, strings.TrimSpace(string(line))
	if rest, ok := strings.CutPrefix(text, "["); ok {
		if name, rest, ok := strings.Cut(rest, "]"); ok {
			if known, ok := memberlistLevels[name]; ok {
				level, text = known, strings.TrimSpace(rest)
			}
		}
	}
	text = strings.TrimPrefix(text, "memberlist: ")
	for _, t := range suppressedPrefixes {
		if strings.HasPrefix(text, t) {
			return len(line), nil
		}
	}
	if l.to.Enabled(context.Background(), level) && (level < slog.LevelInfo || l.allow(text)) {
		l.to.Log(context.Background(), level, text) //nolint:sloglint // memberlist's own messages
	}
	return len(line), nil
}

func (l *memberlistLog) allow(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.Sub(l.window) >= logWindow {
		l.window, l.written, l.logged = now, 0, map[string]bool{}
	}
	if l.logged[text] || l.written >= logLines {
		return false
	}
	l.written++
	l.logged[text] = true
	return true
}

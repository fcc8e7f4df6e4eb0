package store

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogger forwards Raft's log to a slog.Logger, one level lower. Raft warns of every election, and a single server
// holds one at each start.
type raftLogger struct {
	to      *slog.Logger
	limiter *logLimiter
}

func newRaftLogger(to *slog.Logger) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard}) // only the sink writes
	logger.RegisterSink(&raftLogger{to: to.With("component", "raft"), limiter: &logLimiter{at: map[string]time.Time{}}})
	return logger
}

// logLimiter limits Raft's messages about an unreachable server and about elections without a quorum. Raft retries many
// times a second for as long as either lasts.
type logLimiter struct {
	mu sync.Mutex
	at map[string]time.Time
}

const repeatInterval = time.Minute

// isRepeat reports whether the same message about the same server was logged within repeatInterval.
func (s *logLimiter) isRepeat(msg string, args []any) bool {
	if !strings.HasPrefix(msg, "failed to ") && msg != "Election timeout reached, restarting election" {
		return false
	}
	key := msg
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == "peer" || args[i] == "target" {
			key += fmt.Sprint(args[i+1])
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.at[key]) < repeatInterval {
		return true
	}
	s.at[key] = now
	return false
}

func (l *raftLogger) level(h hclog.Level) slog.Level {
	switch {
	case h >= hclog.Error:
		return slog.LevelWarn
	case h >= hclog.Warn:
		return slog.LevelInfo
	case h >= hclog.Info:
		return slog.LevelDebug
	}
	return slog.LevelDebug - 4
}

// isRoutine reports whether a warning is expected at every start or shutdown: Raft skips entries that replay applied, a
// server without a known leader holds an election, or a due snapshot comes too late or has nothing new.
func isRoutine(msg string, args []any) bool {
	hasArg := func(key, value string) bool {
		at := slices.Index(args, any(key))
		return at >= 0 && at+1 < len(args) && fmt.Sprint(args[at+1]) == value
	}
	switch msg {
	case "skipping application of old log":
		return true
	case "heartbeat timeout reached, starting election":
		return hasArg("last-leader-id", "")
	case "failed to take snapshot":
		return hasArg("error", raft.ErrRaftShutdown.Error()) || hasArg("error", raft.ErrNothingNewToSnapshot.Error())
	}
	return false
}

// Accept implements [hclog.SinkAdapter].
func (l *raftLogger) Accept(_ string, h hclog.Level, msg string, args ...any) {
	level := l.level(h)
	if isRoutine(msg, args) {
		level = slog.LevelDebug
	}
	if !l.to.Enabled(context.Background(), level) || l.limiter.isRepeat(msg, args) {
		return
	}
	plain := make([]any, len(args))
	for i, a := range args {
		switch a := a.(type) {
		case hclog.Format: // a format and its arguments
			format, _ := a[0].(string)
			plain[i] = fmt.Sprintf(format, a[1:]...)
		case fmt.Stringer:
			plain[i] = a.String()
		default:
			plain[i] = a
		}
	}
	l.to.Log(context.Background(), level, msg, plain...) //nolint:sloglint // raft's own messages
}

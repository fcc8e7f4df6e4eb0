package store

import (
	"context"
	"fmt"
	"io"
	"log"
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
	name    string
	implied []any
}

func newRaftLogger(to *slog.Logger) hclog.Logger {
	return &raftLogger{to: to.With("component", "raft"), limiter: &logLimiter{at: map[string]time.Time{}}}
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

func (l *raftLogger) on(h hclog.Level) bool { return l.to.Enabled(context.Background(), l.level(h)) }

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

func (l *raftLogger) Log(h hclog.Level, msg string, args ...any) {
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

func (l *raftLogger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }
func (l *raftLogger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *raftLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *raftLogger) IsTrace() bool { return l.on(hclog.Trace) }
func (l *raftLogger) IsDebug() bool { return l.on(hclog.Debug) }
func (l *raftLogger) IsInfo() bool  { return l.on(hclog.Info) }
func (l *raftLogger) IsWarn() bool  { return l.on(hclog.Warn) }
func (l *raftLogger) IsError() bool { return l.on(hclog.Error) }

func (l *raftLogger) ImpliedArgs() []any { return l.implied }
func (l *raftLogger) Name() string       { return l.name }

func (l *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{to: l.to.With(args...), limiter: l.limiter, name: l.name, implied: append(l.implied[:len(l.implied):len(l.implied)], args...)}
}

func (l *raftLogger) Named(name string) hclog.Logger {
	if l.name != "" {
		name = l.name + "." + name
	}
	return l.ResetNamed(name)
}

func (l *raftLogger) ResetNamed(name string) hclog.Logger {
	return &raftLogger{to: l.to, limiter: l.limiter, name: name, implied: l.implied}
}

// SetLevel does nothing: the slog handler decides.
func (l *raftLogger) SetLevel(hclog.Level) {}

func (l *raftLogger) GetLevel() hclog.Level {
	for h := hclog.Trace; h <= hclog.Error; h++ {
		if l.on(h) {
			return h
		}
	}
	return hclog.Off
}

func (l *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(l.to.Handler(), slog.LevelInfo)
}

func (l *raftLogger) StandardWriter(o *hclog.StandardLoggerOptions) io.Writer {
	return l.StandardLogger(o).Writer()
}

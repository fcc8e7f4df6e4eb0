package ingress

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	maxLogSize   = 10 << 20
	keptLogs     = 4    // rotated files
	logQueue     = 4096 // lines
	maxLogString = 1024
)

// accessRecord has no query string, which often holds credentials.
type accessRecord struct {
	Time      time.Time  `json:"time"`
	Client    netip.Addr `json:"client"`
	Method    string     `json:"method"`
	Host      string     `json:"host"`
	Path      string     `json:"path"`
	Protocol  string     `json:"protocol"`
	Status    int        `json:"status"`
	Bytes     int64      `json:"bytes"`
	Seconds   float64    `json:"seconds"`
	Service   string     `json:"service"`
	Task      string     `json:"task,omitempty"`
	Retries   int        `json:"retries,omitzero"`
	UserAgent string     `json:"userAgent,omitempty"`
	Error     string     `json:"error,omitempty"`
}

func (x *exchange) logAccess(elapsed time.Duration) {
	clip := func(s string) string { return s[:min(len(s), maxLogString)] }
	record := accessRecord{
		Time:      time.Now().UTC(),
		Client:    x.client,
		Method:    clip(x.in.Method),
		Host:      clip(x.host),
		Path:      clip(x.in.URL.EscapedPath()),
		Protocol:  x.in.Proto,
		Status:    x.status,
		Bytes:     x.written,
		Seconds:   elapsed.Seconds(),
		Service:   x.route.Service,
		Retries:   x.retries,
		UserAgent: clip(x.in.UserAgent()),
	}
	if x.try.backend != nil {
		record.Task = x.try.backend.task
	}
	if x.err != nil {
		record.Error = clip(x.err.Error())
	}
	_ = json.NewEncoder(x.proxy.accessLog).Encode(record) // the writer reports lost lines
}

// logFile writes lines in the background, and drops them rather than delay requests.
type logFile struct {
	path    string
	lines   chan []byte
	dropped atomic.Int64
}

func (f *logFile) Write(line []byte) (int, error) {
	select {
	case f.lines <- bytes.Clone(line):
	default:
		f.dropped.Add(1)
	}
	return len(line), nil
}

func (f *logFile) run(log *slog.Logger) {
	var warned time.Time
	for batch := range f.lines {
		for range len(f.lines) {
			batch = append(batch, <-f.lines...)
		}
		err := f.append(batch)
		if (err != nil || f.dropped.Load() > 0) && time.Since(warned) > time.Hour {
			log.Warn("failed to write some access log lines", "dropped", f.dropped.Swap(0), "err", err)
			warned = time.Now()
		}
	}
}

// append opens the file for each batch, because two processes share it during an upgrade.
func (f *logFile) append(batch []byte) error {
	if info, err := os.Stat(f.path); err == nil && info.Size()+int64(len(batch)) > maxLogSize {
		for n := keptLogs; n > 1; n-- {
			_ = os.Rename(f.path+"."+strconv.Itoa(n-1), f.path+"."+strconv.Itoa(n)) // it may not exist yet
		}
		if err := os.Rename(f.path, f.path+".1"); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(f.path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(batch)
	return errors.Join(err, file.Close())
}

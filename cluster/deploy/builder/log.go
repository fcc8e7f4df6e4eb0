package builder

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxLog     = 8 << 20
	maxLine    = 128 << 10
	maxSummary = 600 // bytes of an error in the build record
)

// hide has a value masked in the log and in errors. Output is masked line by line.
func (j *job) hide(value string) { j.hidden.Add(value) }

func (j *job) mask(text string) string { return manifest.MaskText(j.hidden.Redact(text)) }

// summarize keeps both ends of a long error: the step and its exit code.
func summarize(text string) string {
	if len(text) > maxSummary {
		text = text[:maxSummary/2] + "…" + text[len(text)-maxSummary/2:]
	}
	return strings.ToValidUTF8(text, "")
}

// buildLog masks and limits the output of a program. Write errors do not fail the build.
type buildLog struct {
	out     io.Writer
	mask    func(string) string
	partial []byte //inplace:ok a private buffer
	written int
	last    string // line
	failure string // buildctl's last error
}

func createLog(file string, mask func(string) string) (*buildLog, error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	return &buildLog{out: f, mask: mask}, err
}

// Write implements io.Writer.
func (l *buildLog) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		if len(l.partial) <= maxLine {
			l.partial = append(l.partial, line...)
		}
		if line[len(line)-1] == '\n' {
			l.flush()
		}
	}
	return len(p), nil
}

func (l *buildLog) flush() {
	l.last = "[long line omitted]"
	if len(l.partial) <= maxLine { // cutting it could split a secret
		l.last = l.mask(strings.TrimSuffix(string(l.partial), "\n"))
	}
	l.partial = l.partial[:0]
	if message, ok := strings.CutPrefix(l.last, "error: "); ok {
		l.failure = message
	}
	if l.written > maxLog {
		return
	}
	fmt.Fprintln(l.out, l.last)
	if l.written += len(l.last) + 1; l.written > maxLog {
		fmt.Fprintln(l.out, "[further output omitted]")
	}
}

// close ends the log with the build's error, if there is one.
func (l *buildLog) close(failure error) {
	if len(l.partial) > 0 {
		l.flush()
	}
	if failure != nil {
		fmt.Fprintln(l.out, "build failed:", l.mask(failure.Error()))
	}
	if f, ok := l.out.(io.Closer); ok {
		f.Close()
	}
}

package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// priorities are those of syslog for the levels of the agent's log.
var priorities = map[string]string{"level=DEBUG": "<7>", "level=INFO": "<6>", "level=WARN": "<4>"}

// errorPriority also applies to the message with which the program exits.
const errorPriority = "<3>"

// withPriorities returns a writer that starts each line with its priority, if the file is systemd's journal.
func withPriorities(f *os.File) io.Writer {
	var info unix.Stat_t
	if unix.Fstat(int(f.Fd()), &info) != nil || os.Getenv("JOURNAL_STREAM") != fmt.Sprintf("%d:%d", info.Dev, info.Ino) {
		return f
	}
	return journal{f}
}

// journal takes whole lines.
type journal struct{ io.Writer }

func (j journal) Write(p []byte) (int, error) {
	var out []byte
	for line := range bytes.Lines(p) {
		_, afterTime, _ := bytes.Cut(line, []byte(" "))
		level, _, _ := bytes.Cut(afterTime, []byte(" "))
		out = append(out, cmp.Or(priorities[string(level)], errorPriority)...)
		out = append(out, line...)
	}
	if _, err := j.Writer.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

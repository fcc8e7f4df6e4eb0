package builder

import (
	"io"
	"strings"
	"testing"
)

func TestLogMasksAcrossWritesAndLines(t *testing.T) {
	var j job
	var out strings.Builder
	j.hide("first-line\nsecond\"line\n")
	log := &buildLog{out: &out, mask: j.mask}
	for _, part := range []string{"#1 first", "-line\n#1 second\"line\n", strings.Repeat("x", maxLine), "first-line\n",
		`error: "second\"line"`} {
		io.WriteString(log, part)
	}
	log.close(nil)
	if want := "#1 ***\n#1 ***\n[long line omitted]\nerror: \"***\"\n"; out.String() != want || log.failure != `"***"` {
		t.Errorf("log %.200q, failure %q; want %q", &out, log.failure, want)
	}
}

func TestLogLimit(t *testing.T) {
	var out strings.Builder
	log := &buildLog{out: &out, mask: strings.TrimSpace, written: maxLog}
	io.WriteString(log, "last\ndropped\nerror: cause\n")
	if out.String() != "last\n[further output omitted]\n" || log.failure != "cause" {
		t.Errorf("log %q, failure %q", &out, log.failure)
	}
}

package main

import (
	"bytes"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/policy"
)

func TestExemptionsAreAppendedToAnyValidFile(t *testing.T) {
	const entry = "{rule: baseline/privileged, stack: old, reason: kept, until: 2031-01-01}"
	added := exemption{Rule: "restricted/host-paths", Stack: "123", Path: "/srv/a: b", Reason: "it's #1\nand more", Until: "2030-02-03"}
	for text, count := range map[string]int{
		"": 1, "# none yet\n": 1, "exemptions:\n": 1, "exemptions: []\n": 1, "{}\n": 1,
		"exemptions: [" + entry + "]":                          2,
		"\ufeffexemptions:\r\n# why\r\n-    " + entry + "\r\n": 2,
	} {
		got, err := withExemptions([]byte(text), []exemption{added})
		src, loadErr := policy.LoadSource(fstest.MapFS{policy.ExemptionsFile: {Data: got}})
		if err != nil || loadErr != nil || len(src.Exemptions) != count {
			t.Fatalf("%q became %q: %v, %v", text, got, err, loadErr)
		}
		if last := src.Exemptions[count-1]; last.Reason != added.Reason || last.Path != added.Path || last.Stack != added.Stack {
			t.Errorf("%q: got %+v", text, last)
		}
		if strings.Contains(text, "# why") && !bytes.Contains(got, []byte("# why")) {
			t.Errorf("the comment of %q is lost: %q", text, got)
		}
	}
}

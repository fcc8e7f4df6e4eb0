package policy

import (
	"strings"
	"testing"
)

func TestSyntaxErrorNamesANoBreakSpace(t *testing.T) {
	d, _ := parseYAML("policy.yaml", []byte("level:\u00a0enforce\nsets: {restricted: warn}\n"))
	if err := d.err(); err == nil || !strings.Contains(err.Error(), "policy.yaml:1: invalid YAML: the line has a no-break space") {
		t.Errorf("got %v", err)
	}
}

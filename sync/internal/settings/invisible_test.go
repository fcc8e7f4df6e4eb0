package settings

import (
	"strings"
	"testing"
)

func TestNoBreakSpaceIsNamed(t *testing.T) {
	for text, line := range map[string]int{
		"prune:\u00a0true\n": 1, "vars:\n  A:\u00a0b\n": 2, "vars\u00a0:\n  A: b\n": 1, "stacks:\n  - path:\u00a0a\n": 2,
	} {
		_, faults := Parse("gitops.yaml", []byte(text), []string{"compose"})
		if len(faults) != 1 || faults[0].Line != line || !strings.Contains(faults[0].Message, "U+00A0") {
			t.Errorf("%q: got %+v", text, faults)
		}
	}
	if _, faults := Parse("gitops.yaml", []byte("vars:\n  A: 10\u00a0kg\n"), []string{"compose"}); len(faults) > 0 {
		t.Errorf("a value may have one, but got %+v", faults)
	}
}

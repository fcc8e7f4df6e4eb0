package policy_test

import (
	"fmt"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/policy"
)

func TestForeignFilesAreNotedAndNotRefused(t *testing.T) {
	const falco = "# shells\n- rule: Shell\n  desc: a shell\n  condition: proc.name = bash\n"
	files := fstest.MapFS{
		"falco/rules.yaml":    {Data: []byte(falco)},
		"testdata/rules.yaml": {Data: []byte(falco)},
		"policies.yaml":       {Data: []byte("apiVersion: policy/v1beta1\nkind: PodSecurityPolicy\n")},
		"psp.json":            {Data: []byte(`{"kind": "PodSecurityPolicy"}`)},
		"notes.yaml":          {Data: []byte("# kind: PodSecurityPolicy\n- rule: baseline/privileged\n  stack: shop\n")},
	}
	got := ""
	for _, p := range policy.Notices(files) {
		got += fmt.Sprintf("%s:%d %s; ", p.File, p.Line, p.Severity)
	}
	if want := "falco/rules.yaml:2 notice; policies.yaml:2 notice; psp.json:1 notice; "; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if src, err := policy.LoadSource(files); err != nil || len(src.Unread) > 0 {
		t.Errorf("the source is refused: %v %v", err, src.Unread)
	}
}

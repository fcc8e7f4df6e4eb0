package report

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestLongErrorsAreDivided(t *testing.T) {
	for message, want := range map[string]string{
		"it is short; try again":    "ctl: it is short; try again\n",
		"two problems\n  a:1  b":    "ctl: two problems\n  a:1  b\n",
		strings.Repeat("word ", 12): "ctl: word word word word word word word word word\n    word word word\n",
		"sync home: fetch main@sha1:8d641cd1: the server does not accept the token of this source; " +
			"check it with `gitopsctl source test home`": "ctl: sync home: fetch 8d641cd1\n" +
			"  cause:   the server does not accept the token of\n           this source\n" +
			"  next:    check it with\n           `gitopsctl source test home`\n",
	} {
		var out strings.Builder
		if (Text{Out: &out, Width: 50}).Error("ctl:", message); out.String() != want {
			t.Errorf("got\n%swant\n%s", &out, want)
		}
	}
}

func TestErrorIsNotDividedInsideAQuotation(t *testing.T) {
	for quoted, message := range map[string]string{
		"`x-gitops: backup`": "shop has no such volume that is backed up; " + api.NoBackupHint,
		`"a: b"`:             `the stack has no service "a: b", ` + strings.Repeat("nor one like it, ", 6),
	} {
		var out strings.Builder
		Text{Out: &out}.Error("gitopsctl:", message)
		if !strings.Contains(out.String(), quoted) || strings.Contains(out.String(), "cause:") {
			t.Errorf("%s is divided:\n%s", quoted, &out)
		}
	}
}

func TestSeveritiesDifferWithoutColor(t *testing.T) {
	seen := map[string]bool{}
	for _, severity := range []api.Severity{api.SeverityCritical, api.SeverityError, api.SeverityWarning, api.SeverityInfo} {
		var out strings.Builder
		Text{Out: &out}.Concern(api.Concern{Severity: severity, Subject: "shop", Reason: "task.oom", Message: "\x1b[2J"})
		if label, _, _ := strings.Cut(out.String(), " "); seen[label] || strings.Contains(out.String(), "\x1b") {
			t.Errorf("%s: %q", severity, &out)
		} else {
			seen[label] = true
		}
	}
}

func TestFieldsHaveTheNamesOfTheirFile(t *testing.T) {
	step := plan.Step{Stack: "shop", Service: "web"}
	for _, c := range []struct{ path, value, want string }{
		{"containers[web].health.test[3]", `"x"`, `healthcheck.test[3] "x"`},
		{"containers[web].health.startPeriod", `"1s"`, `healthcheck.start_period "1s"`},
		{"containers[web].env.memory", `"1"`, `environment.memory "1"`},
		{"containers[web].env.DB_PASSWORD", `"hunter2"`, `environment.DB_PASSWORD ` + manifest.Change{Path: "containers[web].env.DB_PASSWORD", New: `"hunter2"`}.Mask().New},
		{"containers[web].resources.memory", `"1GiB"`, `mem_limit "1GiB"`},
		{"containers[vpn].image", `"a"`, `services.vpn.image "a"`},
		{"containers[vpn]", `{}`, `services.vpn {}`},
		{"replicas", `2`, `deploy.replicas 2`},
		{"ports[80]", `{"published":8081,"target":80}`, `ports[80] "8081:80"`},
		{"ports", `[{"hostIP":"::1","published":53,"target":53,"protocol":"udp"},{"target":80}]`, `ports "[::1]:53:53/udp", "80"`},
		{"ports[80].published", `81`, `ports[80].published 81`},
	} {
		step.Fields = []manifest.Change{{Path: c.path, New: c.value}}
		if f := fieldsOf(api.Preview{Compose: []string{"shop"}}, step)[0]; f.Path+" "+f.New != c.want {
			t.Errorf("got %s %s, want %s", f.Path, f.New, c.want)
		}
		if f := fieldsOf(api.Preview{}, step)[0]; f.Path != c.path {
			t.Errorf("a stack of another format has the Compose key %s", f.Path)
		}
	}
}

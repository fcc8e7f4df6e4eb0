package forge

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestReadChecks(t *testing.T) {
	// A report is written as NAME=RESULT. Later ones are newer.
	encode := func(format, reports string) string {
		var items []string
		for i, report := range strings.Fields(reports) {
			name, result, _ := strings.Cut(report, "=")
			items = append(items, fmt.Sprintf(format, i+1, name, result))
		}
		return "[" + strings.Join(items, ",") + "]"
	}
	statusFormats := map[string]string{
		"github": `{"id":%d,"context":%q,"state":%q}`,
		"gitea":  `{"id":%d,"context":%q,"status":%q}`,
		"gitlab": `{"id":%d,"name":%q,"status":%q,"description":null}`,
	}
	for _, c := range []struct{ kind, statuses, runs, want, text string }{
		{"github", "a=pending a=success", "b=success", "", ""},
		{"github", "a=success b=neutral other=failure", "403", "", ""},
		{"github", "a=success", "403", "unknown", "to Checks"},
		{"github", "a=success b=success", "502", "unknown", "502"},
		{"github", "", "a=success b=", "pending", `"b"`},
		{"github", "", "a=timed_out b=", "failed", `"a"`},
		{"github", "", "a=success b=skipped", "skipped", `"b"`},
		{"github", "", "a=skipped b=", "pending", `"b"`},
		{"github", "", "a=success a=skipped b=cancelled b=success", "", ""},
		{"github", "", "a=failure a=success b=success", "failed", `"a"`},
		{"github", "", strings.Repeat("c=success ", pageSize) + "a=success b=success", "", ""},
		{"github", "lint=success", "a=success", "missing", "it has: a, lint"},
		{"gitea", "a=failure a=success b=success", "", "", ""},
		{"gitea", "a=success b=success b=error", "", "failed", `"b"`},
		{"gitea", "a=success b=skipped", "", "skipped", `"b"`},
		{"gitea", "", "", "missing", "it has: none"},
		{"gitlab", "a=failed a=success b=success", "", "", ""},
		{"gitlab", "a=success b=manual", "", "pending", `"b"`},
		{"gitlab", "a=running b=canceled", "", "failed", `"b"`},
	} {
		client := serve(t, api.ForgeSpec{Kind: c.kind}, func(w http.ResponseWriter, r *http.Request) {
			status, _ := strconv.Atoi(c.runs)
			switch {
			case strings.HasSuffix(r.URL.Path, "/commits/c1/statuses"):
				fmt.Fprint(w, encode(statusFormats[c.kind], c.statuses))
			case !strings.HasSuffix(r.URL.Path, "/commits/c1/check-runs") || status != 0:
				w.WriteHeader(cmp.Or(status, http.StatusNotFound))
			default:
				page, _ := strconv.Atoi(r.FormValue("page"))
				runs := strings.Fields(c.runs)
				runs = runs[min(len(runs), (page-1)*pageSize):min(len(runs), page*pageSize)]
				fmt.Fprintf(w, `{"check_runs":%s}`, encode(`{"id":%d,"name":%q,"status":"queued","conclusion":%q}`, strings.Join(runs, " ")))
			}
		})
		why := ReadChecks(t.Context(), client, "c1", []string{"a", "b"})
		if strings.TrimPrefix(why.ID, "source.check-") != c.want || !strings.Contains(why.Message, c.text) {
			t.Errorf("%.200v: got %+v", fmt.Sprint(c), why)
		}
	}
}

func TestSkippedJobOfAnOlderGitea(t *testing.T) {
	client := serve(t, api.ForgeSpec{Kind: "gitea"}, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `[{"id":1,"context":"a","status":"success","description":"Has been skipped"}]`)
	})
	if why := ReadChecks(t.Context(), client, "c1", []string{"a"}); why.ID != "source.check-skipped" {
		t.Errorf("got %+v", why)
	}
}

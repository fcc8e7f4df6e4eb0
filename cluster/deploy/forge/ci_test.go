package forge

import (
	"cmp"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var mainAtC1 = manifest.Revision{Ref: "main", Commit: "c1"}

func TestReadChecks(t *testing.T) {
	// A report is written as NAME=RESULT, and may end in @REF or, for an allowed failure, in ?. Later ones are newer.
	encode := func(format, reports string) string {
		var items []string
		for i, report := range strings.Fields(reports) {
			name, result, _ := strings.Cut(report, "=")
			result, isAllowed := strings.CutSuffix(result, "?")
			result, ref, _ := strings.Cut(result, "@")
			more := fmt.Sprintf(`,"ref":%q,"allow_failure":%t}`, ref, isAllowed)
			items = append(items, strings.TrimSuffix(fmt.Sprintf(format, i+1, name, result), "}")+more)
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
		{"github", "a=success", "403", "unknown", "to Actions or Checks"},
		{"github", "a=success b=skipped", "403", "unknown", "403"},
		{"github", "", strings.Repeat("a=success b=success ", maxPages*pageSize/2) + "a=failure", "unknown", "more than 50 pages"},
		{"github", "", "test=failure a=skipped b=success", "failed", `"test" has failed, and "a" was skipped`},
		{"github", "test=error", "a=skipped b=", "failed", `"test"`},
		{"github", "", "test=cancelled a=skipped b=success", "failed", `"test"`},
		{"github", "", "test=cancelled test=success a=skipped b=success", "skipped", `"a"`},
		{"gitea", "test=failure a=skipped b=success", "", "failed", `"test"`},
		{"gitea", "test=failure a=skipped b=success test=pending", "", "pending", `rerun of its check "test"`},
		{"gitea", "test=failure a=skipped b=success test=success", "", "skipped", `"a"`},
		{"gitea", "gitopsd/c/apps=failure deploy=pending a=skipped b=success", "", "skipped", `"a"`},
		{"gitlab", "lint=failed? deploy=manual a=skipped b=success", "", "skipped", `"a"`},
		{"gitlab", "a=failed? b=success", "", "failed", `"a"`},
		{"gitlab", "a=failed@main a=success@fix b=success@main", "", "failed", `"a"`},
		{"gitlab", "a=success@main a=failed@fix b=success@fix", "", "", ""},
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
			case !strings.HasSuffix(r.URL.Path, "/commits/c1/check-runs"), status != 0:
				w.WriteHeader(cmp.Or(status, http.StatusNotFound))
			default:
				page, _ := strconv.Atoi(r.FormValue("page"))
				runs := strings.Fields(c.runs)
				runs = runs[min(len(runs), (page-1)*pageSize):min(len(runs), page*pageSize)]
				fmt.Fprintf(w, `{"check_runs":%s}`, encode(`{"id":%d,"name":%q,"status":"queued","conclusion":%q}`, strings.Join(runs, " ")))
			}
		})
		why := ReadChecks(t.Context(), client, mainAtC1, []string{"a", "b"})
		if strings.TrimPrefix(why.ID, "source.check-") != c.want || !strings.Contains(why.Message, c.text) {
			t.Errorf("%.200v: got %+v", fmt.Sprint(c), why)
		}
	}
}

func TestSkippedJobOfAnOlderGitea(t *testing.T) {
	client := serve(t, api.ForgeSpec{Kind: "gitea"}, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `[{"id":1,"context":"a","status":"success","description":"Has been skipped"}]`)
	})
	if why := ReadChecks(t.Context(), client, mainAtC1, []string{"a"}); why.ID != "source.check-skipped" {
		t.Errorf("got %+v", why)
	}
}

// Check runs and the jobs of Actions give the same results. Suite 1 is that of main, and suite 2 that of a branch.
func TestAttemptsAndBranchesOnGitHub(t *testing.T) {
	for runs, want := range map[string]string{ // as SUITE:NAME:CONCLUSION, oldest first
		"1:a:success":                          "",
		"2:a:success":                          "",
		"1:a:failure 1:a:success":              "",
		"2:a:failure 1:a:success":              "",
		"1:a:failure 2:a:success":              "source.check-failed",
		"1:test:failure 1:a:skipped 1:test:":   "source.check-pending",
		"1:test:failure 1:a:skipped 2:test:ok": "source.check-failed",
	} {
		for _, isFineGrained := range []bool{false, true} {
			client := serve(t, api.ForgeSpec{Kind: "github"}, func(w http.ResponseWriter, r *http.Request) {
				encode := func(suite string) string {
					var items []string
					for i, run := range strings.Fields(runs) {
						if f := strings.Split(run, ":"); f[0] == cmp.Or(suite, f[0]) && r.FormValue("filter") == "all" {
							items = append(items, fmt.Sprintf(`{"id":%d,"check_suite":{"id":%s},"name":%q,"conclusion":%q}`,
								i+1, f[0], f[1], strings.Replace(f[2], "ok", Success, 1)))
						}
					}
					return strings.Join(items, ",")
				}
				const suites = `[{"id":1,"head_branch":"main"},{"id":2,"head_branch":"fix"}]`
				switch last := path.Base(r.URL.Path); {
				case last == "statuses":
					fmt.Fprint(w, "[]")
				case strings.HasPrefix(last, "check-") == isFineGrained:
					w.WriteHeader(http.StatusForbidden)
				case last == "check-runs":
					fmt.Fprintf(w, `{"check_runs":[%s]}`, encode(""))
				case last == "check-suites":
					fmt.Fprintf(w, `{"check_suites":%s}`, suites)
				case last == "runs" && r.FormValue("head_sha") == "c1":
					fmt.Fprintf(w, `{"workflow_runs":%s}`, suites)
				case last == "jobs":
					fmt.Fprintf(w, `{"jobs":[%s]}`, encode(path.Base(path.Dir(r.URL.Path))))
				}
			})
			if why := ReadChecks(t.Context(), client, mainAtC1, []string{"a"}); why.ID != want {
				t.Errorf("%s, fine-grained: %t: got %+v, want %q", runs, isFineGrained, why, want)
			}
		}
	}
}

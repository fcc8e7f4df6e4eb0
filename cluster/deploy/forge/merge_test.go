package forge

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// mergeCase is a repository on GitHub with one pull request. Responses are JSON, or else "403".
type mergeCase struct {
	settings, rules string
	state           string
	age             time.Duration // of the head; the pull request is a day old
	status, run     string        // of the checks "ci" and "build"; empty if there is none
}

// serve returns a client, and a function that returns the method of the merge.
func (c mergeCase) serve(t *testing.T) (Client, func() string) {
	var statuses, runs string
	if c.status != "" {
		statuses = fmt.Sprintf(`{"context": "ci", "state": %q}`, c.status)
	}
	if c.run != "" {
		runs = fmt.Sprintf(`{"id": 1, "name": "build", "conclusion": %q}`, strings.TrimSuffix(c.run, "queued"))
	}
	ago := func(d time.Duration) string { return time.Now().Add(-d).Format(time.RFC3339) }
	responses := map[string]string{
		"/r":                   `{"default_branch": "main"` + c.settings + "}",
		"/r/branches/main":     "{}",
		"/rules/branches/main": c.rules,
		"/status":              `{"statuses": [` + statuses + "]}",
		"/statuses":            "[" + statuses + "]",
		"/check-runs":          `{"check_runs": [` + runs + "]}",
		"/pulls/1": fmt.Sprintf(`{"mergeable_state": %q, "created_at": %q, "updated_at": %q, "head": {"sha": "head"},
			"base": {"ref": "main"}}`, cmp.Or(c.state, "clean"), ago(24*time.Hour), ago(cmp.Or(c.age, time.Hour))),
	}
	var method atomic.Value
	method.Store("")
	client := serve(t, api.ForgeSpec{Kind: "github"}, func(w http.ResponseWriter, r *http.Request) {
		var body fields
		if json.NewDecoder(r.Body).Decode(&body) == nil {
			method.Store(body["merge_method"])
		}
		for suffix, response := range responses {
			switch isDenied := response == "403" || c.run == "403" && suffix == "/check-runs"; {
			case !strings.HasSuffix(r.URL.Path, suffix):
			case isDenied:
				w.WriteHeader(http.StatusForbidden)
			case r.FormValue("check_name") == "ci":
				fmt.Fprint(w, "{}")
			default:
				fmt.Fprint(w, response)
			}
		}
	})
	return client, func() string { return method.Load().(string) }
}

func TestMergeAwaitsEveryCheckIfNoneCanBeRequired(t *testing.T) {
	const merged = "<nil>"
	for name, c := range map[string]struct {
		mergeCase
		want string
	}{
		"passed":                {mergeCase{status: Success, run: "skipped"}, merged},
		"failed status":         {mergeCase{state: "unstable", status: Failure, run: "queued"}, `"ci" has failed`},
		"failed run":            {mergeCase{state: "unstable", run: Failure}, `"build" has failed`},
		"early failure":         {mergeCase{state: "unstable", run: Failure, age: time.Second}, `"build" has failed`},
		"outdated state":        {mergeCase{run: Failure}, `"build" has failed`},
		"pending status":        {mergeCase{state: "unstable", status: Pending}, `"ci" is pending`},
		"pending run":           {mergeCase{state: "unstable", run: "queued"}, `"build" is pending`},
		"unreadable, unstable":  {mergeCase{state: "unstable", status: Success, run: "403"}, "a check is pending or"},
		"unreadable, clean":     {mergeCase{status: Success, run: "403"}, merged},
		"CI may appear":         {mergeCase{age: time.Second}, "may not have appeared"},
		"a slower CI may":       {mergeCase{status: Success, age: time.Second}, "may not have appeared"},
		"no CI":                 {mergeCase{age: checksGrace + time.Second}, merged},
		"unknown state":         {mergeCase{state: "unknown"}, "as unknown"},
		"conflict":              {mergeCase{state: "dirty"}, "conflict"},
		"it could have rules":   {mergeCase{rules: "[]", state: "unstable", run: Failure}, merged},
		"and so awaits nothing": {mergeCase{rules: "[]", age: time.Second}, merged},
	} {
		c.rules = cmp.Or(c.rules, "403")
		client, method := c.serve(t)
		err := client.(Merger).Merge(t.Context(), 1, "head")
		mustWait := c.want != merged && !strings.HasSuffix(c.want, "has failed")
		isWaiting := HasStatus(err, http.StatusMethodNotAllowed)
		if !strings.Contains(fmt.Sprint(err), c.want) || (method() != "") != (c.want == merged) || isWaiting != mustWait {
			t.Errorf("%s: method %q and error %v, want %s", name, method(), err, c.want)
		}
	}
}

func TestMergeMethodFollowsSettingsAndRules(t *testing.T) {
	only := func(methods string) string {
		return `{"type": "pull_request", "parameters": {"allowed_merge_methods": [` + methods + "]}}"
	}
	const noSquash = `, "allow_squash_merge": false`
	for _, c := range [][3]string{
		{"", `{"type": "pull_request"}`, "squash"},
		{"", only(`"rebase"`), "rebase"},
		{"", only(`"merge", "squash"`) + "," + only(`"rebase", "merge"`), "merge"},
		{noSquash, "", "merge"},
		{noSquash, `{"type": "required_linear_history"}`, "rebase"},
		{noSquash, only(`"squash"`), ""},
	} {
		client, method := mergeCase{settings: c[0], rules: "[" + c[1] + "]"}.serve(t)
		err := client.(Merger).Merge(t.Context(), 1, "head")
		if method() != c[2] || strings.Contains(fmt.Sprint(err), "no merge method") != (c[2] == "") {
			t.Errorf("%q: method %q and error %v", c, method(), err)
		}
		signing, _ := client.(MergeSigner).MergeSigning(t.Context())
		if isUnsigned := !signing.IsKeyUnknown; isUnsigned != (c[2] == "rebase") {
			t.Errorf("%q: the plan expects %+v", c, signing)
		}
	}
}

func TestGitLabNamesTheRoleThatMayMerge(t *testing.T) {
	for want, isValid := range map[string]bool{"Maintainer": true, "invalid or expired": false} {
		err := serve(t, api.ForgeSpec{Kind: "gitlab"}, func(w http.ResponseWriter, r *http.Request) {
			if !isValid || path.Base(r.URL.Path) == "merge" {
				w.WriteHeader(http.StatusUnauthorized)
			}
		}).(Merger).Merge(t.Context(), 1, "head")
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

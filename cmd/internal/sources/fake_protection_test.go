package sources

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
)

// The check "ci" is required, and "lint" is optional.
const (
	requiredCheck = "ci"
	optionalCheck = "lint"
	ciAppID       = 15368
)

// fakeProtection is the protection of the branch main on a fakeForge, and what the token may do about it.
type fakeProtection struct {
	isRuleset   bool // instead of a classic rule
	isWorkflow  bool // the ruleset names a workflow instead of the check
	isStrict    bool // branches must be up to date
	needsReview bool // which nobody gives

	canBypass      bool
	cannotReadRuns bool // the token has only the permissions for pull requests, statuses and contents

	statuses, runs map[string]string // of every head, by name
	state          string            // overrides mergeable_state
	isBehind       func(*fakePull) bool
}

func (b *fakeProtection) mergeableState(p *fakePull) string {
	hasProblem := func(name string) bool {
		passing := []string{"", "success", "neutral", "skipped"}
		return !slices.Contains(passing, b.statuses[name]) || !slices.Contains(passing, b.runs[name])
	}
	isExpected := b.statuses[requiredCheck]+b.runs[requiredCheck] == ""
	switch {
	case b.isStrict && b.isBehind(p):
		return "behind"
	case b.needsReview || isExpected || hasProblem(requiredCheck):
		return "blocked"
	case hasProblem(optionalCheck):
		return "unstable"
	}
	return "clean"
}

// encodeWithState adds the field that lists of pull requests lack.
func (f *fakeForge) encodeWithState(p *fakePull) jsonObject {
	state := f.protection.mergeableState(p)
	onGitLab := map[string]string{"behind": "need_rebase", "blocked": "ci_must_pass"}
	out := f.encode(p)
	maps.Copy(out, forGitLab(f,
		jsonObject{"mergeable_state": cmp.Or(f.protection.state, state)},
		jsonObject{"detailed_merge_status": cmp.Or(onGitLab[state], "mergeable")}))
	return out
}

// serveMerges serves merges and what decides about them. merge returns the new commit of main.
func (f *fakeForge) serveMerges(mux *http.ServeMux, merge func(*fakePull) string) {
	b := &f.protection
	f.route(mux, "GET ", "GET ", func(fakeRequest) any {
		return forGitLab(f, jsonObject{"allow_squash_merge": false, "allow_merge_commit": true},
			jsonObject{"merge_method": "rebase_merge"})
	})
	f.route(mux, "PUT /pulls/{n}/merge", "PUT /merge_requests/{n}/merge", func(r fakeRequest) any {
		switch state := b.mergeableState(r.pull); {
		case r.body["sha"] != r.pull.head:
			return http.StatusConflict
		case (state == "behind" || state == "blocked") && !b.canBypass:
			return http.StatusMethodNotAllowed
		}
		r.pull.mergeID = merge(r.pull)
		r.pull.state = "merged"
		return jsonObject{"merged": true}
	})
	if f.isGitLab {
		return
	}
	f.route(mux, "GET /branches/main", "", func(fakeRequest) any {
		checks := jsonObject{"enforcement_level": "everyone", "contexts": []string{requiredCheck},
			"checks": []jsonObject{{"context": requiredCheck, "app_id": nil}}}
		if b.isRuleset {
			checks = jsonObject{"enforcement_level": "off", "contexts": []string{}, "checks": []jsonObject{}}
		} else if b.canBypass {
			checks["enforcement_level"] = "non_admins"
		}
		return jsonObject{"protected": true, "protection": jsonObject{"required_status_checks": checks}}
	})
	f.route(mux, "GET /rules/branches/main", "", func(fakeRequest) any {
		rules := []jsonObject{{"type": "deletion"}, {"type": "non_fast_forward"}}
		if b.isWorkflow {
			return append(rules, jsonObject{"type": "workflows"})
		} else if b.isRuleset {
			return append(rules, jsonObject{"type": "required_status_checks", "parameters": jsonObject{
				"strict_required_status_checks_policy": b.isStrict,
				"required_status_checks":               []jsonObject{{"context": requiredCheck, "integration_id": ciAppID}},
			}})
		}
		return rules
	})
	f.route(mux, "GET /commits/{sha}/statuses", "", func(fakeRequest) any {
		var out []jsonObject // newest first
		for _, name := range slices.Sorted(maps.Keys(b.statuses)) {
			out = append(out, jsonObject{"context": name, "state": b.statuses[name]}, jsonObject{"context": name, "state": "pending"})
		}
		return out
	})
	f.route(mux, "GET /commits/{sha}/check-runs", "", func(r fakeRequest) any {
		runs := []jsonObject{}
		switch result := b.runs[r.FormValue("check_name")]; {
		case b.cannotReadRuns:
			return http.StatusForbidden
		case result == "in_progress":
			runs = append(runs, jsonObject{"id": 2, "status": result, "conclusion": nil})
		case result != "": // it has superseded another run
			runs = append(runs, jsonObject{"id": 2, "status": "completed", "conclusion": result},
				jsonObject{"id": 1, "status": "completed", "conclusion": "cancelled"})
		}
		return jsonObject{"total_count": len(runs), "check_runs": runs}
	})
}

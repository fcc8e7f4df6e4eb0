package forge

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api/report"
)

// This file enforces a branch's required checks, because GitHub lets an administrator's token bypass them by default.

// checksGrace is how long the checks of a new head may take to appear if no rule can name them.
const checksGrace = 2 * time.Minute

// githubMerge is a pull request that is about to be merged.
type githubMerge struct {
	githubPull
	MergeState string `json:"mergeable_state"`
}

// isMergeable reports whether GitHub sees no unmet rule. In the state "unstable", an optional check has not passed.
func (m githubMerge) isMergeable() bool {
	return slices.Contains([]string{"clean", "unstable", "has_hooks"}, m.MergeState)
}

type requiredCheck struct {
	Name        string `json:"context"`
	App         int64  `json:"app_id"`         // that must report it, if positive
	Integration int64  `json:"integration_id"` // the same in a ruleset
}

// requirements are the checks that a branch requires.
type requirements struct {
	checks  []requiredCheck
	unnamed string // the type of a rule that requires checks without naming them
	isAll   bool   // every check counts, because the repository can require none, like a private one on GitHub Free
}

// branchRule is a rule of a ruleset.
type branchRule struct {
	Type       string
	Parameters struct {
		Checks  []requiredCheck `json:"required_status_checks"`
		Methods []string        `json:"allowed_merge_methods"`
	}
}

// checkResult is ordered, so that the greatest of a check's results counts.
type checkResult int

const (
	checkMissing checkResult = iota
	checkPassed
	checkPending
	checkFailed
)

// notReady returns the kind of error with which forges refuse a merge that may be possible later.
func notReady(format string, args ...any) error {
	return &Error{http.StatusMethodNotAllowed, report.CleanLine(fmt.Sprintf(format, args...))}
}

func isDenied(err error) bool { return HasStatus(err, http.StatusForbidden, http.StatusNotFound) }

// verifyChecks returns an error unless the required checks have passed. Reviews are left to GitHub. Its merge state does
// not tell them from checks, so that decides only where the checks cannot be read.
func (g *github) verifyChecks(ctx context.Context, m githubMerge) error {
	required, err := g.readRequirements(ctx, m.Base.Ref)
	if err == nil && len(required.checks) == 0 && required.unnamed == "" && !required.isAll {
		return nil
	}
	switch {
	case err != nil || m.MergeState == "dirty": // no workflow runs during a conflict
	case required.isAll:
		err = g.verifyAllResults(ctx, m)
	default:
		err = g.verifyResults(ctx, m, required.checks)
	}
	switch {
	case err != nil && !isDenied(err):
		return err
	case m.isMergeable():
		return nil
	case m.MergeState == "behind":
		return ErrBehind
	case m.MergeState == "dirty":
		return notReady("it has a conflict; resolve that and merge it yourself")
	case m.MergeState != "blocked":
		return notReady("GitHub reports its merge state as %.40s", cmp.Or(m.MergeState, "unknown"))
	case err != nil:
		advice := "give it read access to Checks"
		if g.app == nil { // a fine-grained token may not be offered that permission
			advice += ", or set a classic one with `" + g.renewal + "`"
		}
		return notReady("a required check or review is missing, and the token cannot read which (%v); %s", err, advice)
	case required.unnamed != "":
		return notReady("a review is missing, or the branch's rule %s has not passed", required.unnamed)
	}
	return nil
}

// readRequirements reads the classic protection and the rulesets of a branch, without an administrator's permissions.
func (g *github) readRequirements(ctx context.Context, name string) (out requirements, err error) {
	var branch struct {
		Protection struct {
			Required struct {
				Level    string `json:"enforcement_level"`
				Checks   []requiredCheck
				Contexts []string // older servers have no Checks
			} `json:"required_status_checks"`
		}
	}
	if err := g.get(ctx, g.repo+"/branches/"+url.PathEscape(name), &branch); err != nil {
		return out, err
	}
	if classic := branch.Protection.Required; classic.Level != "off" {
		out.checks = classic.Checks
		if len(classic.Checks) == 0 {
			for _, check := range classic.Contexts {
				out.checks = append(out.checks, requiredCheck{Name: check})
			}
		}
	}
	rules, err := g.readRules(ctx, name)
	if isDenied(err) { // every token may read them, so the plan (403) or the server (404) has no rulesets
		out.isAll = HasStatus(err, http.StatusForbidden) && len(out.checks) == 0
		return out, nil
	}
	for _, rule := range rules {
		out.checks = append(out.checks, rule.Parameters.Checks...)
		if slices.Contains([]string{"workflows", "code_scanning", "required_deployments"}, rule.Type) {
			out.unnamed = rule.Type
		}
	}
	return out, err
}

func (g *github) readRules(ctx context.Context, branch string) ([]branchRule, error) {
	return list[branchRule](ctx, g.transport, g.repo+"/rules/branches/"+url.PathEscape(branch), "")
}

// verifyAllResults is verifyResults for every check of the head. The merge state covers those that it cannot read.
func (g *github) verifyAllResults(ctx context.Context, m githubMerge) error {
	var all struct {
		Checks []requiredCheck                     `json:"statuses"`
		Runs   []struct{ Name, Conclusion string } `json:"check_runs"`
	}
	for _, kind := range []string{"status", "check-runs"} {
		err := g.get(ctx, g.path("/commits/%s/%s?per_page=%d", url.PathEscape(m.Head.SHA), kind, pageSize), &all)
		if err != nil && !isDenied(err) {
			return err
		}
	}
	for _, run := range all.Runs {
		if run.Conclusion != Success {
			all.Checks = append(all.Checks, requiredCheck{Name: run.Name})
		}
	}
	switch err := g.verifyResults(ctx, m, all.Checks); {
	case err != nil && !isDenied(err):
		return err
	case m.MergeState == "unstable":
		return notReady("a check is pending or has failed; run it again, or close the pull request")
	case time.Since(m.Updated) < checksGrace: // GitHub has no time of the last push, but counts it as an update
		return notReady("its checks may not have appeared yet")
	}
	return nil
}

// verifyResults returns the error for a failed check, or else for a pending one, or else for one that cannot be read.
func (g *github) verifyResults(ctx context.Context, m githubMerge, checks []requiredCheck) error {
	var pending, denied error
	for _, check := range checks {
		result, err := g.readResult(ctx, m, check)
		switch {
		case isDenied(err):
			denied = err
		case err != nil:
			return err
		case result == checkFailed:
			return fmt.Errorf("the check %.100q has failed; run it again, or close the pull request", check.Name)
		case result != checkPassed:
			pending = notReady("the check %.100q is pending", check.Name)
		}
	}
	return cmp.Or(pending, denied)
}

// readResult combines the statuses and check runs with a check's name, on the head and on GitHub's test merge.
func (g *github) readResult(ctx context.Context, m githubMerge, check requiredCheck) (result checkResult, denied error) {
	for _, commit := range []string{m.Head.SHA, m.MergeCommit} {
		if commit == "" {
			continue
		}
		path := g.repo + "/commits/" + url.PathEscape(commit)
		status, statusErr := g.readStatus(ctx, path, check)
		runs, runsErr := g.readRuns(ctx, path, check, m.isMergeable())
		for _, err := range []error{statusErr, runsErr} {
			if err != nil && !isDenied(err) {
				return result, err
			}
			denied = cmp.Or(denied, err)
		}
		result = max(result, status, runs)
	}
	if result == checkMissing {
		return result, denied
	}
	return result, nil
}

func (g *github) readStatus(ctx context.Context, commitPath string, check requiredCheck) (checkResult, error) {
	newestFirst, err := list[struct{ Context, State string }](ctx, g.transport, commitPath+"/statuses", "")
	for _, s := range newestFirst {
		switch {
		case s.Context != check.Name:
		case s.State == Success:
			return checkPassed, nil
		case s.State == Pending:
			return checkPending, nil
		default:
			return checkFailed, nil
		}
	}
	return checkMissing, err
}

// readRuns combines the runs of a check. Each event that starts its workflow adds one.
func (g *github) readRuns(ctx context.Context, commitPath string, check requiredCheck, isMergeable bool) (checkResult, error) {
	path := fmt.Sprintf("%s/check-runs?per_page=%d&check_name=%s", commitPath, pageSize, url.QueryEscape(check.Name))
	if app := max(check.App, check.Integration); app > 0 {
		path += fmt.Sprintf("&app_id=%d", app)
	}
	var page struct {
		Runs []struct {
			ID         int64
			Conclusion string
		} `json:"check_runs"`
	}
	err := g.get(ctx, path, &page)
	var newest int64
	for _, run := range page.Runs {
		newest = max(newest, run.ID)
	}
	result := checkMissing
	for _, run := range page.Runs {
		if isSuperseded := run.ID != newest && (isMergeable || run.Conclusion == "cancelled"); isSuperseded {
			continue
		}
		switch run.Conclusion {
		case Success, "neutral", "skipped":
			result = max(result, checkPassed)
		case "":
			result = max(result, checkPending)
		default:
			result = checkFailed
		}
	}
	return result, err
}

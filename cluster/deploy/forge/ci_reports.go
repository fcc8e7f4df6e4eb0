package forge

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
)

// This file lists what CI has reported for a commit, including earlier attempts.

// readReports returns the statuses even if the token may not read GitHub's runs.
func readReports(ctx context.Context, client Client, commit string) ([]ciReport, error) {
	path := "/commits/" + url.PathEscape(commit)
	switch c := client.(type) {
	case *gitlab:
		return list[ciReport](ctx, c.transport, c.project+"/repository"+path+"/statuses", "all=true")
	case *gitea:
		return list[ciReport](ctx, c.transport, c.repo+path+"/statuses", "page=1&limit=50")
	case *github:
		statuses, err := list[ciReport](ctx, c.transport, c.repo+path+"/statuses", "")
		if err != nil {
			return nil, err
		}
		runs, err := c.readCheckRuns(ctx, c.repo+path)
		if isDenied(err) { // a fine-grained token cannot have the permission Checks
			runs, err = c.readActionsJobs(ctx, commit)
		}
		for i := range runs {
			runs[i].isRun = true
		}
		return append(statuses, runs...), err
	}
	return nil, errors.ErrUnsupported
}

// ciSuite is a check suite or a workflow run.
type ciSuite struct {
	ID  int64
	Ref string `json:"head_branch"`
}

func (g *github) readCheckRuns(ctx context.Context, commitPath string) ([]ciReport, error) {
	runs, err := listWrapped[ciReport](ctx, g, commitPath+"/check-runs?filter=all&")
	if !slices.ContainsFunc(runs, func(r ciReport) bool { return r.Suite != runs[0].Suite }) {
		return runs, err
	}
	suites, err := listWrapped[ciSuite](ctx, g, commitPath+"/check-suites?")
	for i := range runs {
		if at := slices.IndexFunc(suites, func(s ciSuite) bool { return s.ID == runs[i].Suite.ID }); at >= 0 {
			runs[i].Ref = suites[at].Ref
		}
	}
	return runs, err
}

func (g *github) readActionsJobs(ctx context.Context, commit string) (all []ciReport, _ error) {
	runs, err := listWrapped[ciSuite](ctx, g, g.path("/actions/runs?head_sha=%s&", url.QueryEscape(commit)))
	if len(runs) > maxPages {
		return nil, fmt.Errorf("the commit has more than %d workflow runs", maxPages)
	}
	for _, run := range runs {
		jobs, err := listWrapped[ciReport](ctx, g, g.path("/actions/runs/%d/jobs?filter=all&", run.ID))
		if err != nil {
			return nil, err
		}
		for _, job := range jobs {
			job.Ref = run.Ref
			job.Suite.ID = run.ID
			all = append(all, job)
		}
	}
	return all, err
}

// listWrapped is [list] for the responses that are objects. The query of the path must end in ? or &.
func listWrapped[T any](ctx context.Context, g *github, path string) (all []T, _ error) {
	for page := 1; page <= maxPages; page++ {
		var body struct {
			Checks []T `json:"check_runs"`
			Suites []T `json:"check_suites"`
			Runs   []T `json:"workflow_runs"`
			Jobs   []T
		}
		if err := g.get(ctx, fmt.Sprintf("%sper_page=%d&page=%d", path, pageSize, page), &body); err != nil {
			return nil, err
		}
		if all = slices.Concat(all, body.Checks, body.Suites, body.Runs, body.Jobs); len(all) < page*pageSize {
			return all, nil
		}
	}
	return nil, fmt.Errorf("the list has more than %d pages", maxPages)
}

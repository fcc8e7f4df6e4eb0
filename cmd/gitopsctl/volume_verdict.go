package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file finds out whether a stack works after a restore.

const (
	// recoveryLimit is how long a stack that fails after a restore gets to recover, as from the restart of its database.
	recoveryLimit = 20 * time.Second
	siteRetry     = time.Second
	// outcomeLimit is how long a rollback with data waits for its deployment without --wait.
	outcomeLimit = time.Minute
)

// errNoOutcome means that the deployment of a rollback has not ended in time.
var errNoOutcome = errors.New("the old version is not yet known to work")

// awaitRecovery returns the problem that a stack still has after recoveryLimit, or nil as soon as it has none.
func (c *cli) awaitRecovery(ctx context.Context, stack string, from uint64, findProblem func(api.Status) error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryLimit)
	defer cancel()
	var problem error
	err := c.until(ctx, stack, from, func(st api.Status) (bool, error) {
		problem = findProblem(st)
		return problem == nil, nil
	})
	return cmp.Or(problem, err)
}

// checkRestoredSites requests the sites of a stack until they work, and returns an error if one does not within
// recoveryLimit.
func (c *cli) checkRestoredSites(ctx context.Context, stack string) error {
	st, err := c.statusOf(ctx, stack)
	if err != nil || len(runningSites(st, stack)) == 0 {
		return err
	}
	deadline := time.Now().Add(recoveryLimit)
	for {
		problem := c.requestSites(ctx, stack)
		if problem == nil || time.Now().After(deadline) {
			return problem
		}
		select {
		case <-ctx.Done():
			return problem
		case <-time.After(siteRetry):
		}
	}
}

// requestSites requests the sites of a stack once. One that has worked must answer, so its tasks must be back.
func (c *cli) requestSites(ctx context.Context, stack string) (problem error) {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	request := api.Operation{ID: api.NewRequestID(), Actor: c.actor(), Stack: stack} // --request-id is that of the restore
	res, err := c.daemon().Operate(ctx, api.CheckSites.With(request, api.SiteCheck{}))
	if err != nil {
		return fmt.Errorf("not all sites of %s were requested: %w", stack, err)
	}
	err = c.until(ctx, stack, res.Index, func(st api.Status) (bool, error) {
		for _, site := range runningSites(st, stack) {
			isUnanswered := site.Answer == state.AnswerIdle || site.Answer == state.AnswerNoTask
			if site.Grade == state.SiteFailing || site.Good != "" && (isUnanswered || !site.FailingSince.IsZero()) {
				problem = errors.New(site.Describe())
			}
		}
		return true, nil
	})
	return cmp.Or(problem, err)
}

// runningSites returns the sites of a stack, apart from those of services that are stopped or asleep.
func runningSites(st api.Status, stack string) (sites []state.Site) {
	for _, s := range st.Stacks {
		for _, site := range s.Sites {
			isStopped := slices.ContainsFunc(s.Services, func(svc status.ServiceStatus) bool {
				isOff := svc.Health == status.Suspended || svc.Asleep || svc.Desired == 0
				return svc.Name == site.Service && isOff
			})
			if s.Name == stack && !isStopped {
				sites = append(sites, site)
			}
		}
	}
	return sites
}

// checkRolledBackStack waits for the deployment of a rollback with data, and returns an error unless the stack works.
func (c *cli) checkRolledBackStack(ctx context.Context, stack string, limit time.Duration) error {
	limited, cancel := c.limit(ctx, limit)
	defer cancel()
	hasEnded := func(st api.Status) (bool, error) { return st.AppliedProgress(stack).End != "", nil }
	if err := c.until(limited, stack, 0, hasEnded); err != nil {
		return errNoOutcome
	}
	err := c.awaitRecovery(ctx, stack, 0, func(st api.Status) error {
		why := st.AppliedProgress(stack).Reason
		if failure := st.VerdictOf(stack).Failure; failure != nil {
			why = failure.AsReason()
		} else if st.AppliedProgress(stack).End == api.EndDeployed {
			return nil
		}
		cause, _ := why.Split()
		return fmt.Errorf("the old version does not work: %s", cause)
	})
	if err != nil {
		return err
	}
	return c.checkRestoredSites(ctx, stack)
}

package admission

import (
	"context"
	"maps"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Round lets consecutive plans of one source share the verdicts of unchanged stacks, by the rules of
// [revision.canReuseVerdict]. The plan gate and quotas are evaluated for each plan. Verdicts may also depend on what is
// deployed, so the owner starts a new Round when that changes. It is not safe for concurrent use.
type Round struct {
	last   *revision
	grants string // hash of the [Grants] at that review, which decide whom an exemption covers
}

type roundKey struct{}

type roundMember struct {
	round     *Round
	isRenewal bool
}

// Join returns a context whose plans belong to the round. A renewal is no sign that a commit may follow, so it does not
// speed up the polls of its source.
func (r *Round) Join(ctx context.Context, isRenewal bool) context.Context {
	return context.WithValue(ctx, roundKey{}, roundMember{r, isRenewal})
}

func roundMemberOf(ctx context.Context) roundMember {
	member, _ := ctx.Value(roundKey{}).(roundMember)
	return member
}

// reviewInRound is review with the verdicts of a round, which may be nil.
func (rv *Reviewer) reviewInRound(ctx context.Context, loaded *Loaded, round *Round) (*revision, error) {
	if round == nil {
		return rv.review(ctx, loaded, nil)
	}
	if grants := manifest.Hash(maps.Collect(Grants.All(rv.View()))); grants != round.grants {
		*round = Round{grants: grants}
	}
	in, err := rv.review(ctx, loaded, round.last)
	if err == nil {
		round.last = in
	}
	return in, err
}

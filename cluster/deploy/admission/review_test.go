package admission

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestReviewThatTimesOutIsRepeated(t *testing.T) {
	engine, err := policy.New(t.Context(), policy.Options{Timeout: time.Nanosecond})
	if err != nil {
		t.Fatal(err)
	}
	rv := NewReviewer(emptyState{}, Config{Policy: engine, Now: time.Now})
	bundle := &manifest.Bundle{Stacks: []manifest.Stack{{Name: "shop"}}}
	in, err := rv.review(t.Context(), &Loaded{Bundle: bundle}, nil)
	if err != nil {
		t.Fatal(err)
	}
	review := in.reviews["shop"]
	if !review.Deny || !in.needsLookup(false) {
		t.Errorf("denied: %v, repeated: %v; want both", review.Deny, in.needsLookup(false))
	}
	if message := firstError(review); strings.Contains(message, "simplify") {
		t.Errorf("the advice for built-in rules is %q", message)
	}
}

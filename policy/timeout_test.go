package policy

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/open-policy-agent/opa/v1/rego"
)

func TestCompilingDoesNotUseUpTheTimeLimit(t *testing.T) {
	e := newEngine(t, Options{})
	query, err := e.sets[Baseline]()
	e.sets[Baseline] = func() (rego.PreparedEvalQuery, error) {
		time.Sleep(2 * DefaultTimeout)
		return query, err
	}
	synctest.Test(t, func(t *testing.T) {
		v, err := e.Review(t.Context(), Input{Gate: RevisionGate, Stack: stackOf("shop", nil), Now: now})
		if err != nil || v.Decision == Deny {
			t.Errorf("the first review on a slow machine: %s, %v", v.Decision, err)
		}
	})
}

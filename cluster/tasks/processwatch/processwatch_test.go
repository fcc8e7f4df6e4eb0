package processwatch

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestMisspelledRuleIsReported(t *testing.T) {
	log := statetest.New()
	if _, err := log.Try(time.Now(), []state.Item{{
		admission.NodeRules.Set("", policy.NodeRules{
			Programs: map[string]policy.ProgramRule{"shop/web": {}, "shop/wbe": {}, "shpo/web": {}},
		}),
		state.Set("shop", state.Stack{}), state.Set("shop/web", state.Service{Target: "web"}), state.Set("web", state.Spec{}),
	}}); err != nil {
		t.Fatal(err)
	}
	got := notices(log.View(), time.Now())
	if len(got) != 2 || !strings.Contains(got[0].Message, "shop/wbe") || !strings.Contains(got[1].Message, "no such stack") {
		t.Errorf("got %+v", got)
	}
}

package sites_test

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestRetryLeavesOutACompanionThatAUserPinned(t *testing.T) {
	w, run := idleSite(t)
	run("commit c2", siteStacks(map[string]string{"api": "on-80:2 env.ANSWER=500", "shop": "on-80:2"}))
	expectFailures(w, 2*time.Minute, "api RolledBack, shop RolledBack")
	retriesShop := func() bool {
		r, err := operate.Retry(w.View(), operate.RetryRequest{Stack: "api"}, w.Now)
		if err != nil {
			t.Fatal(err)
		}
		return slices.Contains(r.Companions, "shop")
	}
	if !retriesShop() {
		t.Fatal("shop is no companion")
	}
	shop, _ := w.View().Stacks.Get("shop")
	shop.Value.Pinned = &state.Reason{ID: catalog.StackPinned}
	w.Put(state.Put("shop", shop.Version, shop.Value))
	if retriesShop() {
		t.Error("the retry would unpin shop")
	}
}

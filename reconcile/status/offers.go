package status

import (
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// dropStoredOffers leaves only the facts of reasons that an earlier release has stored with the advice to restore data.
// Their Next is then no longer in the message, and so has no effect.
func (st *StackStatus) dropStoredOffers() {
	drop := func(why *state.Reason) { why.Message = sentence.WithoutRestoreOffer(why.Message) }
	drop(&st.Outcome.Reason)
	for i := range st.Reasons {
		drop(&st.Reasons[i])
	}
	for i := range st.Services {
		drop(&st.Services[i].Reason)
	}
}

package report

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// notesOf returns the single lines at the end of a plan.
func notesOf(p api.Preview) (notes []string) {
	if len(p.Unchecked) > 0 {
		notes = append(notes, "No site or health check shows whether these work: "+state.ListSome(p.Unchecked)+".")
	}
	return notes
}

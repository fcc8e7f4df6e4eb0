package reconcile

import "github.com/gitopsd/gitopsd/reconcile/internal/compat/sentence"

// The messages of data notes. A note about a service that loses its data starts with NoteReplacesData.
const (
	NoteStartsEmpty = sentence.StartsEmpty
)

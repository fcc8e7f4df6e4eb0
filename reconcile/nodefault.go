package reconcile

import "github.com/gitopsd/gitopsd/reconcile/internal/compat/sentence"

// StuckRuntime is the value of [state.Node.Stuck] for such a node.
const StuckRuntime = sentence.RuntimeDown

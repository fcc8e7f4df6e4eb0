package worker

import (
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file recreates one joined service while the rest of its task runs.

func joinedRequests(view *state.View, a *converge.Assignment) (out map[string]converge.JoinedRequest) {
	for _, c := range a.Spec.Containers[min(1, len(a.Spec.Containers)):] {
		if e, ok := converge.JoinedRequests.Get(view, state.ServiceKey(a.Stack, c.Name)); ok {
			if out == nil {
				out = map[string]converge.JoinedRequest{}
			}
			out[c.Name] = e.Value
		}
	}
	return out
}

package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/forecast"
)

// Reasons about what clients lose.
const (
	ReasonLoss         = forecast.ReasonLoss
	ReasonPortTakeover = accept.ReasonPortTakeover
)

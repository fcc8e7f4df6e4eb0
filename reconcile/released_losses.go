package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/accept"
	"github.com/gitopsd/gitopsd/reconcile/internal/forecast"
)

// Reasons about what clients lose.
const (
	ReasonLoss         = forecast.ReasonLoss
	ReasonPortTakeover = accept.ReasonPortTakeover
)

package reconcile

import "github.com/gitopsd/gitopsd/reconcile/discovery"

// ReasonInvalidRule is the warning of a stack with a rule or file that Traefik cannot parse.
const ReasonInvalidRule = discovery.ReasonInvalidRule

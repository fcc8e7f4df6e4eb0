package state

import (
	"time"
)

// This file has the evidence about whether clients get answers.

// Sockets are the ports on which a running task accepts traffic, written like "80/tcp". The lists are sorted.
type Sockets struct {
	// Open has each port that a published port or route leads to and that is open, and some other TCP ports.
	Open []string `json:"open,omitempty"`
	// Loopback has those that only the task itself can reach.
	Loopback []string `json:"loopback,omitempty"`
	// IPv6Only has those that refuse IPv4, over which published ports and routes reach a task.
	IPv6Only []string `json:"ipv6Only,omitempty" since:"8"`
}

// Baseline is what worked in a service before its latest update. The update must not break it.
type Baseline struct {
	// Entrances maps each published port and route that worked to the task's port that it led to.
	Entrances map[string]string `json:"entrances,omitempty"`
	Open      []string          `json:"open,omitempty"` // see [Sockets.Open]
}

// RouteFaults are written by each node whose proxy sees a route fail. Use it with OnNode. A name starts with the stack
// and a slash. The entry's time is that of the latest errors.
const RouteFaults Records[RouteFault] = "route-errors"

// RouteRegressions are like [RouteFaults], for routes that had no errors before a deployment and mostly errors after it.
const RouteRegressions Records[RouteFault] = "route-regressions"

func init() {
	Declare(RouteFaults)
	Declare(RouteRegressions)
}

// RouteFault describes a route that has answered almost only with errors since it last worked.
type RouteFault struct {
	Service  string        `json:"service"`
	URL      string        `json:"url"`
	Failed   uint64        `json:"failed"`
	Requests uint64        `json:"requests"`
	Lasted   time.Duration `json:"lasted,omitempty"`
	// Deployment is [Outcome.Started] of the stack when the errors began.
	Deployment time.Time `json:"deployment"`
	// HasAnswered is set if the route worked at some time before the errors, and IsProven if it did so after that
	// deployment had finished.
	HasAnswered bool `json:"hasAnswered,omitempty"`
	IsProven    bool `json:"isProven,omitempty"`
	// IsUnavailable is set if the latest errors had status 503, which programs also send while they start.
	IsUnavailable bool `json:"isUnavailable,omitempty"`
	// IsOfUnprovenPaths is set if the latest errors were for paths that are not known to have worked.
	IsOfUnprovenPaths bool `json:"isOfUnprovenPaths,omitempty"`
	// Path is the last one that failed although it had worked, and PathFailed is for how long it has failed.
	Path       string        `json:"path,omitempty"`
	PathFailed time.Duration `json:"pathFailed,omitempty"`
	// Page is set in a regression of Path alone, which has failed Failed times in a row.
	Page PageState `json:"page,omitempty" since:"15"`
	// IsInherited is set if a deployment before Deployment broke that page.
	IsInherited bool `json:"isInherited,omitempty" since:"15"`
}

// PageState says what has become of a page that worked before a deployment, and kept failing after it.
type PageState string

// The states of a page. One that works again has no record.
const (
	PageFailing  PageState = "failing"
	PageAccepted PageState = "accepted" // a user has accepted its errors
	PageLapsed   PageState = "lapsed"   // it is gone or no longer requested, so nothing has recovered
)

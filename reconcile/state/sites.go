package state

import (
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Sites are written by the leader. A name starts with the site's stack and a slash.
const Sites Records[Site] = "site"

// ExposedPorts holds `expose` by "SPEC/STACK/CONTAINER". It is kept out of the spec so that it never causes a rollout.
const ExposedPorts Records[[]string] = "docker-expose"

func init() { Declare(Sites, ExposedPorts) }

// Site is what one URL of a source answers. All times are log times.
type Site struct {
	URL     string `json:"url"` // without the scheme, which may change
	Stack   string `json:"stack"`
	Service string `json:"service"`
	// Proxy is the key of the service that gets the request, unless that is the site's own.
	Proxy string `json:"proxy,omitempty"`
	Task  string `json:"task,omitempty"` // the newest one of the site's service
	// IsTrial marks the record of one task that gets no traffic yet; see [Service.Withheld].
	IsTrial bool `json:"trial,omitempty"`
	// AddedBy is the stack whose deployment has brought the site, until the site has worked.
	AddedBy string `json:"addedBy,omitempty"`

	Answer SiteAnswer `json:"answer,omitempty"`
	Asked  time.Time  `json:"asked,omitzero"` // when that request was sent; a poll with the same answer leaves it
	Grade  SiteGrade  `json:"grade,omitempty"`
	Detail string     `json:"detail,omitempty"` // replaces the description of the answer

	// UnknownUpstream is an address in the proxy's file that no service has, if the answer may be a login that hides this.
	// It may be that of another machine, so it decides nothing.
	UnknownUpstream  string `json:"unknownUpstream,omitempty"`
	AcceptedUpstream string `json:"acceptedUpstream,omitempty"` // one that needs no warning

	Good     SiteAnswer `json:"good,omitempty"`     // the last answer that worked
	Rejected SiteAnswer `json:"rejected,omitempty"` // the last one that was confirmed to fail
	Accepted SiteAnswer `json:"accepted,omitempty"` // one that a user has declared to be intended
	// WarmUp is how long a new task last listened before it answered.
	WarmUp time.Duration `json:"warmUp,omitempty"`

	FailingSince time.Time `json:"failingSince,omitzero"`
	// Confirmed is since when the failure has outlasted all changes on the site's networks. A new change clears it.
	Confirmed time.Time `json:"confirmed,omitzero"`
	// IsDown is set once the failure is worth an alarm.
	IsDown bool `json:"down,omitempty"`
	// ChangedBy is the stack of the proxy, if only that was being deployed when the site became doubted.
	ChangedBy string `json:"changedBy,omitempty" since:"11"`
	// IsOutside is set while the site fails because of an upstream outside the source, which no commit has changed.
	IsOutside bool `json:"outside,omitempty" since:"11"`
	// Link is the URL that a browser would use, if it is known. The host [NodeInLink] stands for the task's node.
	Link string `json:"link,omitempty" since:"11"`
	// Port is the one of the service's own task that was requested last.
	Port uint16 `json:"port,omitempty" since:"11"`
	// UpstreamOf is the key of the proxy whose file names that port.
	UpstreamOf string `json:"upstreamOf,omitempty" since:"11"`
	// HostPort is the port at a node's address to which the proxy passes the site, if it does.
	HostPort uint16 `json:"hostPort,omitempty" since:"11"`
	// ServedBy identifies the attempt of a task that gave a working answer while it did not pass its image's health check.
	ServedBy string `json:"servedBy,omitempty" since:"12"`
	// IsUnrelated is set if no open deployment has caused the failure: it is older, or a node is lost.
	IsUnrelated bool `json:"unrelated,omitempty"`
	// Attempts is a hash of the task attempts in the site's stack and proxy. A failure updates it only once IsDown is set.
	Attempts string `json:"attempts,omitempty" since:"12"`
	// DropsLocalhost is set if a port began to drop requests without a host name while nothing was being deployed.
	DropsLocalhost bool            `json:"dropsLocalhost,omitempty" since:"12"`
	Certificate    SiteCertificate `json:"certificate,omitzero" since:"12"`
	// Needs names the other stacks that a failing site needs, apart from its proxy. Spaces separate them.
	Needs string `json:"needs,omitempty" since:"13"`
	// Calls names the services of its own stack that a failing site needs. Spaces separate them.
	Calls string `json:"calls,omitempty" since:"14"`
	// Margin is how long before FailingSince the site was last seen to work.
	Margin manifest.Duration `json:"margin,omitzero" since:"14"`
	// Recovered is when it first worked again after it was last down.
	Recovered time.Time `json:"recovered,omitzero" since:"14"`
	// IsProxyHung is set if the site fails because its proxy answers for no host.
	IsProxyHung bool `json:"proxyHung,omitempty" since:"13"`
	// NotWatched says why a failure between deployments may go unnoticed. Only a status has it; it is never stored.
	NotWatched string `json:"notWatched,omitempty" since:"13"`
	// Display is its state for people. Only a status has it.
	Display Display `json:"display,omitzero" since:"15"`
	// Changed is when it first gave Answer. Without it, Asked is the best estimate.
	Changed time.Time `json:"changed,omitzero" since:"15"`
}

// SiteCertificate describes the last certificate of a site. It is zero for a site without TLS.
type SiteCertificate struct {
	Status     CertificateStatus `json:"status"`
	Expires    time.Time         `json:"expires,omitzero"`   // wall time; set only if that is near or past
	IsAccepted bool              `json:"accepted,omitempty"` // a user has declared this status to be intended
	// MismatchedSince is when it was first seen not to match any more. IsLasting is set once a proxy's start cannot
	// explain that.
	MismatchedSince time.Time `json:"mismatchedSince,omitzero" since:"13"`
	IsLasting       bool      `json:"lasting,omitempty" since:"13"`
}

// CertificateStatus compares a certificate with its host and the time. Its issuer is not verified.
type CertificateStatus string

// The statuses of a certificate.
const (
	CertificateValid        CertificateStatus = "valid"
	CertificateExpiring     CertificateStatus = "expiring"
	CertificateExpired      CertificateStatus = "expired"
	CertificateMismatched   CertificateStatus = "mismatched" // an earlier one matched the host
	CertificateNeverMatched CertificateStatus = "never-matched"
)

// IsCertificateExpiring reports whether less than both 14 days and a sixth of a certificate's lifetime are left.
func IsCertificateExpiring(notBefore, notAfter, now time.Time) bool {
	return notAfter.Sub(now) < min(14*24*time.Hour, notAfter.Sub(notBefore)/6)
}

// CertificateWarning returns what is wrong with the site's certificate, to follow its URL, or "".
func (s Site) CertificateWarning() string {
	switch c := s.Certificate; {
	case c.IsAccepted, s.Answer == AnswerIdle:
	case c.Status == CertificateMismatched:
		return "has a certificate that no longer matches its host"
	case c.Status == CertificateExpired:
		return "has a certificate that expired at " + c.Expires.UTC().Format(time.RFC3339)
	case c.Status == CertificateExpiring:
		return "has a certificate that expires at " + c.Expires.UTC().Format(time.RFC3339)
	}
	return ""
}

// HasCertificateError reports whether the problem of [Site.CertificateWarning] makes clients refuse the site for good.
func (s Site) HasCertificateError() bool {
	return s.CertificateWarning() != "" && (s.Certificate.Status == CertificateExpired || s.Certificate.IsLasting)
}

// WorkingSites is the set of sites that worked when a deployment began: all with a [Site.Good] answer, except some.
// Storing the exceptions keeps it empty for most deployments.
type WorkingSites struct {
	Except []string `json:"except,omitempty" since:"12"` // sorted IDs
	// IsInherited is set once a deployment has stalled or rolls back. Its successors keep the set until one is Deployed.
	IsInherited bool `json:"inherited,omitempty" since:"12"`
}

// NodeInLink is the placeholder in [Site.Link].
const NodeInLink = "{node}"

// SiteGrade says what an answer means.
type SiteGrade string

// The grades. A site without one is not known to work or fail.
const (
	SiteWorking SiteGrade = "working"
	SiteDoubted SiteGrade = "doubted" // it has never worked or may be meant to answer so, and decides nothing
	SiteFailing SiteGrade = "failing"
)

// SiteAnswer is an HTTP status, such as "200", or one of the constants.
type SiteAnswer string

// The answers that are not a status.
const (
	AnswerIdle        SiteAnswer = "idle"        // not requested, as for a service that sleeps or is stopped
	AnswerUnknown     SiteAnswer = "unknown"     // the leader does not reach the task's node
	AnswerNoTask      SiteAnswer = "no-task"     // no task is ready
	AnswerRefused     SiteAnswer = "refused"     // the connection
	AnswerTimeout     SiteAnswer = "timeout"     // before the header
	AnswerStalled     SiteAnswer = "stalled"     // after a header that announces a page
	AnswerInvalid     SiteAnswer = "invalid"     // it is not HTTP, or breaks off
	AnswerDropped     SiteAnswer = "dropped"     // the connection, or the TLS handshake
	AnswerCertificate SiteAnswer = "certificate" // it demands one of the client
	AnswerLoop        SiteAnswer = "loop"        // of redirects
	AnswerNoRoute     SiteAnswer = "no-route"    // the 404 page of Traefik itself
	AnswerCutOff      SiteAnswer = "cut-off"     // a login or an error of a proxy that cannot reach the task
	AnswerWrongText   SiteAnswer = "wrong-text"  // the page lacks the declared text
	AnswerErrors      SiteAnswer = "errors"      // of clients; see [RouteFault]
)

// IsSilence reports whether a server has not reacted to a request at all.
func (a SiteAnswer) IsSilence() bool { return a == AnswerTimeout || a == AnswerRefused }

var answerTexts = map[SiteAnswer]string{
	"":                "has not been requested yet",
	AnswerIdle:        "is not requested now",
	AnswerUnknown:     "cannot be requested, because the leader does not reach its node",
	AnswerNoTask:      "has no ready task",
	AnswerRefused:     "refuses connections",
	AnswerTimeout:     "does not answer in time",
	AnswerStalled:     "stalls after its header",
	AnswerInvalid:     "gives no valid answer",
	AnswerDropped:     "closes the connection without an answer",
	AnswerCertificate: "demands a client certificate",
	AnswerLoop:        "redirects in a loop",
	AnswerNoRoute:     "gets the proxy's own 404 page",
	AnswerCutOff:      "is unreachable, because the proxy is not on the network of its task",
	AnswerWrongText:   "lacks the expected text",
}

// Describe returns the last answer as a sentence about the site. It quotes nothing of the response.
func (s Site) Describe() string {
	text, isKnown := answerTexts[s.Answer]
	switch {
	case s.Detail != "":
		text = s.Detail
	case !isKnown:
		text = "answers " + string(s.Answer)
	}
	if s.UnknownUpstream != "" {
		text += ", which may be a login, but its upstream " + s.UnknownUpstream + " is not a service of this source"
	}
	if s.Proxy != "" {
		return s.URL + " (through " + s.Proxy + ") " + text
	}
	return s.URL + " " + text
}

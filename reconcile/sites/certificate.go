package sites

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file compares the certificate of a site with its earlier ones. That decides no deployment.

// Certificate is what a TLS handshake has shown.
type Certificate struct {
	MatchesHost bool      `json:"matchesHost"`
	NotBefore   time.Time `json:"notBefore"`
	NotAfter    time.Time `json:"notAfter"`
}

func (r *round) recordCertificate(s *state.Site, w *watch) {
	switch {
	case s.IsTrial, w.open.answer == state.AnswerNoRoute && s.Answer != notFound: // the proxy may still be loading its settings
	case w.open.certificate != nil:
		s.Certificate = r.withDuration(w.open.certificate.compare(s.Certificate, r.now.Wall), s.Certificate)
	case statusOf(w.open.answer) != 0 && s.Grade == state.SiteWorking && w.phase != phaseConfirming: // it works without TLS now
		s.Certificate = state.SiteCertificate{}
	}
}

// withDuration adds for how long a certificate has not matched.
func (r *round) withDuration(next, before state.SiteCertificate) state.SiteCertificate {
	if next.Status == state.CertificateMismatched {
		next.MismatchedSince = plan.Earlier(before.MismatchedSince, r.now.Log)
		next.IsLasting = r.now.Log.Sub(next.MismatchedSince) >= mismatchGrace
	}
	return next
}

func (c *Certificate) compare(before state.SiteCertificate, now time.Time) (next state.SiteCertificate) {
	hasMatched := before.Status != "" && before.Status != state.CertificateNeverMatched
	switch {
	case !c.MatchesHost && hasMatched:
		next.Status = state.CertificateMismatched
	case !c.MatchesHost:
		next.Status = state.CertificateNeverMatched
	case now.After(c.NotAfter):
		next = state.SiteCertificate{Status: state.CertificateExpired, Expires: c.NotAfter.UTC()}
	case state.IsCertificateExpiring(c.NotBefore, c.NotAfter, now):
		next = state.SiteCertificate{Status: state.CertificateExpiring, Expires: c.NotAfter.UTC()}
	default:
		next.Status = state.CertificateValid
	}
	next.IsAccepted = before.IsAccepted && next.Status == before.Status
	return next
}

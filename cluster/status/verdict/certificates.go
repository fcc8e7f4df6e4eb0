package verdict

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// certificateHeadlines continue "the certificate of HOST".
var certificateHeadlines = map[state.CertificateStatus]string{
	state.CertificateExpired:    "has expired",
	state.CertificateMismatched: "no longer matches its host",
	state.CertificateExpiring:   "expires soon",
}

// certificateConcerns returns one concern for each service that presents bad certificates. If the stack of a proxy is
// not among the stacks, its sites get the concern.
func certificateConcerns(stacks map[string]*status.StackStatus) (all []Concern) {
	bad := map[string][]state.Site{}
	for _, stack := range state.Keys(stacks) {
		for _, site := range stacks[stack].Sites {
			subject := site.Proxy
			name, _, _ := strings.Cut(subject, "/")
			if stacks[name] == nil {
				subject = state.ServiceKey(stack, site.Service)
			}
			if site.CertificateWarning() != "" {
				bad[subject] = append(bad[subject], site)
			}
		}
	}
	for _, subject := range state.Keys(bad) {
		all = append(all, certificateConcern(subject, bad[subject]))
	}
	return all
}

// certificateConcern takes its severity and its title from the worst certificate of some sites, and among equals
// from the latest to go bad.
func certificateConcern(subject string, sites []state.Site) Concern {
	rank := func(site state.Site) int { return map[bool]int{false: 1}[site.HasCertificateError()] }
	sites = slices.Clone(sites)
	slices.SortStableFunc(sites, func(a, b state.Site) int {
		return cmp.Or(rank(a)-rank(b), badSince(b).Compare(badSince(a)), cmp.Compare(a.URL, b.URL))
	})
	worst := sites[0]
	c := newStackConcern(ConcernFeature, subject, SeverityWarning, state.Reason{ID: catalog.SiteCertificate, Message: describeCertificates(sites)})
	c.Title = subject + ": the certificate of " + worst.URL + " " + certificateHeadlines[worst.Certificate.Status]
	c.Action = "see `gitopsctl logs " + subject + "`, and renew the certificate or correct its path; if it is intended, " +
		"run `gitopsctl check " + c.Stack + " --accept`"
	c.Since = badSince(worst)
	if worst.HasCertificateError() {
		c.Severity = SeverityError
		c.Occurrence = worst.URL
		if worst.Certificate.Status == state.CertificateExpired { // the hosts of one certificate are polled at different times
			c.Occurrence = worst.Certificate.Expires.UTC().Format(time.RFC3339)
		}
	}
	return c
}

// badSince returns when a site's certificate expired or ceased to match, or zero.
func badSince(site state.Site) time.Time {
	if site.Certificate.Status == state.CertificateExpired {
		return site.Certificate.Expires
	}
	return site.Certificate.MismatchedSince
}

// describeCertificates states each problem once, because many hosts can share a certificate.
func describeCertificates(sites []state.Site) string {
	var warnings, texts []string
	urls := map[string][]string{}
	for _, site := range sites {
		warning := site.CertificateWarning()
		if urls[warning] == nil {
			warnings = append(warnings, warning)
		}
		urls[warning] = append(urls[warning], site.URL)
	}
	for _, warning := range warnings {
		same := slices.Compact(urls[warning])
		text := same[0] + " " + warning
		if len(same) > 1 {
			text += " (also " + state.ListSome(same[1:]) + ")"
		}
		texts = append(texts, text)
	}
	return state.ListSome(texts)
}

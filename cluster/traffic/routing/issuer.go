package routing

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	modeACME  = "acme"
	maxOrders = 4 // at once
	// Let's Encrypt allows 5 failed validations of a host, and one more every 12 minutes. The first attempt uses up to
	// two and each retry one, which always leaves two for `ingress renew`.
	firstRetry, retryFactor, maxRetry = 2 * time.Minute, 5, 6 * time.Hour
	// maxSleep bounds the effect of a clock jump on renewals.
	maxSleep = time.Hour
)

// certificateStatus is the public record of a host's certificate. Times are wall times.
type certificateStatus struct {
	Source    string    `json:"source,omitempty"` // see request
	NotBefore time.Time `json:"notBefore,omitzero"`
	NotAfter  time.Time `json:"notAfter,omitzero"`
	Due       time.Time `json:"due"` // of the next renewal or retry
	Failures  int       `json:"failures,omitzero"`
	Error     string    `json:"error,omitempty"`
	Attempt   string    `json:"attempt,omitempty"` // the inputs that failed
	// Causes holds the last error of each challenge.
	Causes map[string]string `json:"causes,omitempty"`
}

// request is the certificate that a host should have.
type request struct {
	host, mode string
	tls        manifest.RouteTLS
	settings   routes.IngressSettings
	source     string // a change replaces the certificate
	attempt    string // a change retries a failure at once
}

// modeOf returns where a route's certificate comes from.
func modeOf(r *manifest.Route, s *routes.IngressSettings) string {
	switch {
	case r.Internal:
		return manifest.TLSOff
	case r.TLS.Mode != manifest.TLSAuto:
		return r.TLS.Mode
	case s.ACMEDirectory == "" && !certs.IsPublic(r.Host):
		return manifest.TLSInternal
	}
	return modeACME
}

// requestsOf returns the certificates that the routes need, by host.
func requestsOf(v *state.View, all []routes.Route) map[string]*request {
	settings, out := routes.SettingsOf(v), map[string]*request{}
	hosts, inputs := httpsHosts(all, &settings.Value), orderInputs(v, settings.Value)
	for _, name := range certificateNames(v, hosts, &settings.Value) {
		r := &manifest.Route{Host: name, TLS: hosts[name]}
		if out[name] != nil {
			continue
		}
		mode := modeOf(r, &settings.Value)
		req := &request{host: r.Host, mode: mode, tls: r.TLS, settings: settings.Value, source: mode}
		switch mode {
		case modeACME:
			req.source += " " + settings.Value.ACMEDirectory
		case manifest.TLSCustom:
			chain, _ := appliedSecret(v, r.TLS.Certificate)
			key, _ := appliedSecret(v, r.TLS.Key)
			req.source += " " + chain.Value.Ref + " " + key.Value.Ref
		}
		req.attempt, out[r.Host] = fmt.Sprint(req.source, " ", r.TLS, " ", inputs), req
	}
	return out
}

// orderInputs identifies the settings whose change may let a failed order succeed.
func orderInputs(v *state.View, s routes.IngressSettings) string {
	s.UIHost, s.WildcardDomains, s.ACMEEmail = "", nil, ""
	if !s.ProxyProtocol {
		s.TrustedProxies = nil
	}
	credential, _ := v.Secrets.Get(dnsSecret)
	return fmt.Sprintf("%.12s %d", manifest.Hash(s), credential.Version)
}

// challenges returns the challenges of the next order. Retries alternate between the two that need no DNS provider.
func (r *request) challenges(s *certificateStatus) []string {
	both := []string{"http-01", "tls-alpn-01"}
	switch chosen := cmp.Or(r.tls.Challenge, r.settings.ACMEChallenge); {
	case strings.HasPrefix(r.host, "*"):
		return []string{"dns-01"}
	case chosen != "":
		return []string{chosen}
	case s.Attempt == r.attempt:
		return []string{both[(s.Failures+1)%len(both)]}
	}
	return both
}

// dueAt returns when to obtain the certificate next. Zero means now.
func (r *request) dueAt(s *certificateStatus, now time.Time) time.Time {
	if r.mode == manifest.TLSInternal && s.Failures == 0 && s.NotBefore.After(now) { // issued while the clock was ahead
		return time.Time{}
	}
	if s.Attempt == r.attempt || (s.Failures == 0 && s.Source == r.source) {
		return s.Due
	}
	return time.Time{}
}

// isBeforeCA reports whether a time precedes the internal CA. The clock is then behind, and clients would see a
// certificate from that time as expired.
func isBeforeCA(v *state.View, now time.Time) bool {
	e, _ := roots.Get(v, singleton)
	block, _ := pem.Decode([]byte(e.Value))
	if block == nil {
		return false
	}
	root, err := x509.ParseCertificate(block.Bytes)
	return err == nil && now.Before(root.NotBefore)
}

// issuer maintains the proxies' secrets during one term. Its loop owns the fields.
type issuer struct {
	*router
	leader   control.Leader
	index    routes.Index
	ordering map[string]bool // by host
	finished chan orderResult
	wake     periodic.Signal // set after each send on finished
	orders   sync.WaitGroup
}

type orderResult struct {
	request *request
	bundle  string
	err     error
}

func (r *router) runIssuer(ctx context.Context, leader control.Leader) error {
	is := &issuer{router: r, leader: leader, ordering: map[string]bool{}, finished: make(chan orderResult, maxOrders)}
	defer is.orders.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	is.wake = periodic.NewSignal()
	work := periodic.OnChange("certificates", leader, "services", "stacks", "secrets", "records", "nodes")
	work.Event = is.wake.Event
	return work.Run(ctx, func(ctx context.Context, _ *state.View) (time.Duration, error) {
		for len(is.finished) > 0 {
			result := <-is.finished
			delete(is.ordering, result.request.host)
			if err := is.store(ctx, result); err != nil {
				return 0, err
			}
		}
		sleep, err := is.reconcile(ctx, leader.View())
		return max(sleep, periodic.AtOnce), err
	})
}

// reconcile starts what is due, and returns the time until the next renewal or retry.
func (is *issuer) reconcile(ctx context.Context, v *state.View) (sleep time.Duration, err error) {
	all := routes.List(v, endpoints.Observer{}, is.index.Services(v))
	requests, now := requestsOf(v, all), is.Now().Wall
	items := append(is.garbage(v, requests, now), is.userListChanges(v, all)...)
	if err := control.ProposeAll(ctx, is.leader, "ingress", items); err != nil && !errors.Is(err, control.ErrConflict) {
		return 0, err
	}
	sleep = maxSleep
	for _, host := range state.Keys(requests) {
		req := requests[host]
		status, _ := certificates.Get(v, host)
		switch due := req.dueAt(&status.Value, now); {
		case is.ordering[host]:
		case status.Value.Source == req.source && req.mode == manifest.TLSInternal && isBeforeCA(v, now):
		case due.After(now):
			sleep = min(sleep, due.Sub(now))
		case req.mode != modeACME:
			bundle, failure := is.obtainLocally(ctx, v, req)
			err = is.store(ctx, orderResult{req, bundle, failure})
		case len(is.ordering) < maxOrders:
			err = is.startOrder(ctx, req, req.challenges(&status.Value))
		}
		if err != nil {
			return 0, err
		}
	}
	return sleep, nil
}

// store records a new certificate, or a failure that leaves the previous one in use.
func (is *issuer) store(ctx context.Context, result orderResult) error {
	req, failure := result.request, result.err
	if failure == nil {
		var item state.Item
		if item, failure = is.seal(req, result.bundle); failure == nil {
			is.Logger.Info("obtained a certificate", "host", req.host, "from", req.mode)
			return commit(ctx, is.leader, item...)
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	is.Logger.Warn("failed to obtain a certificate", "host", req.host, "err", failure)
	e, _ := certificates.Get(is.View(), req.host)
	status, delay := e.Value, firstRetry
	for range status.Failures {
		delay = min(delay*retryFactor, maxRetry)
	}
	if order, ok := errors.AsType[*certs.OrderError](failure); ok {
		causes := map[string]string{}
		if status.Attempt == req.attempt { // it tried the other challenge
			maps.Copy(causes, status.Causes)
		}
		for challenge, cause := range order.Causes {
			causes[challenge] = clip.Bytes(cause, maxMessage/len(order.Causes))
		}
		status.Causes, failure = causes, &certs.OrderError{Causes: causes}
		delay = max(delay, order.RetryAfter)
	}
	status.Failures++
	status.Error, status.Attempt, status.Due = clip.Bytes(failure.Error(), maxMessage), req.attempt, is.Now().Wall.Add(delay)
	return commit(ctx, is.leader, certificates.Set(req.host, status))
}

// seal validates a certificate and returns the changes that give it to the nodes.
func (is *issuer) seal(req *request, bundle string) (state.Item, error) {
	pair, err := certs.Parse(bundle)
	if err == nil {
		err = pair.Leaf.VerifyHostname(req.host)
	}
	if err != nil {
		return nil, err
	}
	status := certificateStatus{Source: req.source, NotBefore: pair.Leaf.NotBefore, NotAfter: pair.Leaf.NotAfter}
	now, third := is.Now().Wall, status.NotAfter.Sub(status.NotBefore)/3
	switch status.Due = status.NotAfter.Add(-third); {
	case req.mode == manifest.TLSCustom:
		status.Due = status.NotAfter
		if now.Before(status.NotBefore) || !now.Before(status.NotAfter) {
			return nil, fmt.Errorf("it is valid only from %s to %s; replace it",
				status.NotBefore.Format(time.RFC3339), status.NotAfter.Format(time.RFC3339))
		}
	case status.Due.Before(now): // a wrong clock must not cause an endless series of orders
		status.Due = now.Add(max(third, time.Second))
	}
	sealed, err := is.Secrets.SealJSON(certificatePrefix+req.host, bundle)
	return state.Item{state.Set(sealed.Name, sealed), certificates.Set(req.host, status)}, err
}

// garbage returns the deletions of what no route needs. An ACME certificate is kept until it
// expires, so that a route that returns does not count against the CA's rate limits.
func (is *issuer) garbage(v *state.View, requests map[string]*request, now time.Time) (items []state.Item) {
	for host, e := range certificates.All(v) {
		isReusable := strings.HasPrefix(e.Value.Source, modeACME) && now.Before(e.Value.NotAfter)
		if requests[host] == nil && !isReusable {
			items = append(items, append(deleteSecret(v, certificatePrefix+host), certificates.Delete(host, e.Version)))
		}
	}
	sweep := func(prefix string, isUnused func(name string) bool) {
		for key, e := range v.Records.Below(prefix) {
			if isUnused(key[len(prefix):]) {
				items = append(items, state.Item{state.Delete[state.Record](key, e.Version)})
			}
		}
	}
	sweep(challenges.Key(""), func(host string) bool { return !is.ordering[host] })
	sweep(routes.Origins.Key(""), func(stack string) bool { return v.Stacks.Ref(stack) == nil })
	sweep("node/", func(name string) bool {
		node, record, _ := strings.Cut(name, "/")
		return (record == proxies.Key(singleton) || record == wakeRequests.Key(singleton)) && v.Nodes.Ref(node) == nil
	})
	return items
}

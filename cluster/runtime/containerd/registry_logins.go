package containerd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file chooses among the logins for a registry.

// login is an account at a registry. A password without a user is an identity token, and a login without a password is
// none.
type login struct {
	user, password string
	loginOrigin
}

// loginOrigin is where a login is stored: in a file of the node, or in the cluster for a scope.
type loginOrigin struct {
	host  string
	file  string
	scope team.Scope
}

func (o loginOrigin) String() string {
	switch {
	case o.file != "":
		return "the login in " + o.file
	case o.scope.Source != "":
		return "the login of " + o.scope.String()
	}
	return "the cluster's login"
}

// candidates yields the logins for a registry in the order in which they are tried, and reads each only when it is
// needed. The login of a source or stack is the only one, so that it never acts with a broader account.
func (c *credentials) candidates(host string, user team.Scope) iter.Seq2[login, error] {
	return func(yield func(login, error) bool) {
		offer := func(l login, err error) bool {
			c.hide(l.password)
			isAbsent := l.password == "" && err == nil
			return isAbsent || yield(l, err)
		}
		if own, err := c.readScopedLogin(host, user); own.scope.Source != "" || err != nil {
			offer(own, err)
			return
		}
		for _, file := range c.files {
			if !offer(c.readFileLogin(host, file)) {
				return
			}
		}
		offer(c.readClusterLogin(host))
	}
}

func (c *credentials) readFileLogin(host, file string) (l login, _ error) {
	raw, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	if err != nil {
		return l, fmt.Errorf("read registry credentials: %w", err)
	}
	l.loginOrigin = loginOrigin{host: host, file: file}
	l.user, l.password, err = lookupLogin(raw, host)
	if errors.Is(err, errDefaultHelper) { // it may need a desktop session, and the image may need no login
		cmp.Or(c.log, slog.Default()).Warn("skipping a credential helper", "file", file, "err", err)
		return l, nil
	}
	if err != nil {
		return l, fmt.Errorf("read registry credentials from %s: %w", file, err)
	}
	return l, nil
}

func (c *credentials) readClusterLogin(host string) (l login, _ error) {
	c.mu.Lock()
	logins := c.logins
	c.mu.Unlock()
	if logins == nil {
		return l, nil
	}
	for _, key := range registryKeys(host) {
		raw, err := logins(key)
		if err != nil {
			return l, fmt.Errorf("read the cluster's login for %s: %w", key, err)
		}
		if raw != nil {
			l.host = host
			l.user, l.password, err = lookupLogin(raw, host)
			clear(raw)
			return l, err
		}
	}
	return l, nil
}

func (c *credentials) readScopedLogin(host string, user team.Scope) (l login, _ error) {
	c.mu.Lock()
	scoped := c.scoped
	c.mu.Unlock()
	if scoped == nil || user.Source == "" {
		return l, nil
	}
	raw, err := scoped(host, user)
	if err != nil {
		return l, fmt.Errorf("read the login of %s for %s: %w", user, host, err)
	}
	if raw == nil {
		return l, nil
	}
	defer clear(raw)
	l.loginOrigin = loginOrigin{host: host, scope: team.Scope{Source: team.Of(user.Source)}}
	ofSource, _ := scoped(host, l.scope) // if it is unreadable, it is not the one above
	defer clear(ofSource)
	if !bytes.Equal(raw, ofSource) {
		l.scope.Stack = user.Stack
	}
	l.user, l.password, err = lookupLogin(raw, host)
	return l, err
}

// nextLogin returns the first login for a host that is not among the rejected ones, or the zero login.
func (s *registrySession) nextLogin(host string, rejected []login) (login, error) {
	c := s.runtime.creds
	isFallback := false
	for l, err := range c.candidates(host, s.user) {
		switch {
		case err != nil && isFallback:
			cmp.Or(c.log, slog.Default()).Warn("skipping a registry login", "registry", host, "err", err)
		case err != nil:
			return login{}, err
		case !slices.ContainsFunc(rejected, func(r login) bool { return r.loginOrigin == l.loginOrigin }):
			return l, nil
		}
		isFallback = true
	}
	return login{}, nil
}

// credentials answers the challenge of a host. Both values are empty if there is no login.
func (s *registrySession) credentials(host string) (user, password string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, err := s.nextLogin(host, s.rejected)
	if l.password != "" {
		s.sent[host] = l
	}
	return l.user, l.password, err
}

// tryLogins repeats a request with the next login while it is denied. The session keeps the login that works.
func (s *registrySession) tryLogins(request func() error) error {
	for {
		err := request()
		if err == nil {
			return nil
		}
		// The "not found" of a mirror hides the denial of the registry, which is queried last.
		if !isDenial(err) && !isDenialStatus(int(s.lastStatus.Load())) {
			return err
		}
		if tried, hasNext := s.rejectSentLogins(); !hasNext {
			return &rejectionError{err, tried}
		}
	}
}

// rejectSentLogins moves each host that has another login on to it. It returns all logins that the session has sent.
func (s *registrySession) rejectSentLogins() (tried []login, hasNext bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	tried = slices.Clone(s.rejected)
	for _, host := range state.Keys(s.sent) {
		tried = append(tried, s.sent[host])
		if next, _ := s.nextLogin(host, tried); next.password != "" {
			s.rejected = append(s.rejected, s.sent[host])
			hasNext = true
		}
	}
	clear(s.sent)
	clear(s.hosts) // with their tokens
	return tried, hasNext
}

func isDenialStatus(code int) bool {
	return code == http.StatusUnauthorized || code == http.StatusForbidden
}

// rejectionError is a denied request with the logins that were tried for it.
type rejectionError struct {
	error
	logins []login
}

func (e *rejectionError) Unwrap() error { return e.error }

// explainRejection names the logins that a registry has rejected, and the command that replaces the last one. It
// returns "" if none is known.
func explainRejection(err error, host string) string {
	rejection, ok := errors.AsType[*rejectionError](err)
	if !ok {
		return ""
	}
	var names []string
	var last login
	for _, l := range rejection.logins {
		if slices.Contains(registryKeys(host), l.host) { // not a mirror
			names = append(names, l.String())
			last = l
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("it rejected %s, or the image does not exist; run `gitopsctl registry login %s%s`",
		strings.Join(names, " and "), host, last.renewalFlags())
}

// renewalFlags returns the flags of `registry login` for a new password, with a leading space.
func (l login) renewalFlags() (flags string) {
	if l.file != "" { // only the node's administrator may read that name
		return " --username USER"
	}
	if l.user != "" {
		flags += " --username " + manifest.ShellWord(l.user)
	}
	return flags + l.scope.Flags()
}

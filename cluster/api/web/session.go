package web

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	sessionLifetime    = 12 * time.Hour
	ticketLifetime     = 2 * time.Minute
	maxSessionsPerUser = 32
	// csrfHeader carries the second half of the session's secret. Reads need it too: browsers send
	// a cookie to every port of a host, including the ports that deployed containers publish.
	csrfHeader = "Gitopsd-Csrf"
)

type session struct {
	User
	key    [sha256.Size]byte
	ctx    context.Context // ends at sign-out and expiry
	cancel context.CancelFunc
}

// sessionStore maps secrets to users for a limited time.
type sessionStore struct {
	lifetime time.Duration

	mu sync.Mutex
	//inplace:ok only used under mu
	all []*session // oldest first
}

func newSessionStore(lifetime time.Duration) *sessionStore { return &sessionStore{lifetime: lifetime} }

// add stores a session. It ends the user's oldest one if there are too many.
func (s *sessionStore) add(secret string, user User) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = slices.DeleteFunc(s.all, func(e *session) bool { return e.ctx.Err() != nil })
	own := slices.DeleteFunc(slices.Clone(s.all), func(e *session) bool { return e.Name != user.Name })
	if len(own) >= maxSessionsPerUser {
		own[0].cancel()
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.lifetime)
	s.all = append(s.all, &session{user, sha256.Sum256([]byte(secret)), ctx, cancel})
}

// get returns the live session of a secret, or nil.
func (s *sessionStore) get(secret string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.findLocked(secret)
}

// take is like get, but also ends the session.
func (s *sessionStore) take(secret string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.findLocked(secret)
	if found != nil {
		found.cancel()
	}
	return found
}

func (s *sessionStore) findLocked(secret string) *session {
	key := sha256.Sum256([]byte(secret))
	for _, e := range s.all {
		if e.key == key && e.ctx.Err() == nil {
			return e
		}
	}
	return nil
}

// Link returns a URL that signs one browser in as the user. The ticket is in the fragment, so
// proxies do not log it and link previews do not use it up.
func (s *Server) Link(user User) string {
	ticket := rand.Text()
	s.tickets.add(ticket, user)
	return s.cfg.URL.String() + "/#/sign-in?ticket=" + ticket
}

// cookie returns a cookie whose name is specific to this server. A negative lifetime deletes it.
func (s *Server) cookie(name, value string, lifetime time.Duration) *http.Cookie {
	c := &http.Cookie{
		Name: "gitopsd-" + name + s.cfg.URL.Port(), Value: value, Path: "/", MaxAge: int(lifetime.Seconds()),
		HttpOnly: true, SameSite: http.SameSiteStrictMode,
	}
	if s.cfg.URL.Scheme == "https" {
		c.Name, c.Secure = "__Host-"+c.Name, true
	}
	return c
}

func (s *Server) cookieValue(r *http.Request, name string) string {
	c, err := r.Cookie(s.cookie(name, "", 0).Name)
	if err != nil {
		return ""
	}
	return c.Value
}

func (s *Server) sessionSecret(r *http.Request) string {
	return s.cookieValue(r, "session") + "." + r.Header.Get(csrfHeader)
}

type credentials struct {
	Token  string `json:"token"`
	Ticket string `json:"ticket"`
}

func (s *Server) authenticate(c credentials) (User, error) {
	if c.Ticket == "" {
		return s.cfg.Authenticate(c.Token)
	}
	if ticket := s.tickets.take(c.Ticket); ticket != nil {
		return ticket.User, nil
	}
	return User{}, errors.New("the sign-in link has expired or was already used; run `gitopsctl ui` again")
}

func (s *Server) signIn(w http.ResponseWriter, r *http.Request) {
	var c credentials
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, maxSignInBody)).Decode(&c) != nil {
		writeError(w, http.StatusBadRequest, "invalid sign-in request; send a JSON object with a token or ticket")
		return
	}
	user, err := s.authenticate(c)
	if err != nil {
		writeError(w, http.StatusUnauthorized, err.Error())
		return
	}
	s.sessions.take(s.sessionSecret(r))
	id, csrf := rand.Text(), rand.Text()
	s.sessions.add(id+"."+csrf, user)
	s.cfg.Logger.Info("user signed in to the web UI", "user", user.Name, "from", r.RemoteAddr)
	http.SetCookie(w, s.cookie("session", id, sessionLifetime))
	writeJSON(w, http.StatusOK, map[string]string{"csrf": csrf})
}

// signOut leaves the now useless cookie, because a late response could delete a newer session's.
func (s *Server) signOut(w http.ResponseWriter, r *http.Request) {
	s.sessions.take(s.sessionSecret(r))
	writeJSON(w, http.StatusOK, struct{}{})
}

func (s *Server) serveAPI(w http.ResponseWriter, r *http.Request) {
	current := s.sessions.get(s.sessionSecret(r))
	if current == nil {
		writeError(w, http.StatusUnauthorized, "the session has ended; sign in again")
		return
	}
	setDeadline(w, time.Time{}) // the API sets its own, and its streams have none
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(current.ctx, cancel)()
	current.API.ServeHTTP(w, r.WithContext(ctx))
}

package sitecheck

import (
	"maps"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
)

// This file keeps the cookies of polls in memory. Many applications store a session for each request without one.

const (
	maxCookies    = 32 // of one site
	maxCookieSize = 4096
	jarLifetime   = time.Hour // without a poll
)

// cookieJar has the cookies of one site. One request uses it at a time.
type cookieJar struct {
	*cookiejar.Jar
	seen map[[4]string]bool
	used time.Time
}

func newCookieJar() *cookieJar {
	jar, _ := cookiejar.New(nil) // it never fails
	return &cookieJar{Jar: jar, seen: map[[4]string]bool{}}
}

// SetCookies implements [http.CookieJar]. It ignores the cookies beyond the limits.
func (j *cookieJar) SetCookies(u *url.URL, cookies []*http.Cookie) {
	for _, c := range cookies {
		key := [4]string{c.Name, c.Domain, c.Path, u.Path}
		if len(c.Raw) <= maxCookieSize && (j.seen[key] || len(j.seen) < maxCookies) {
			j.seen[key] = true
			j.Jar.SetCookies(u, []*http.Cookie{c})
		}
	}
}

// cookieJars has the jars that are not in use. The zero value is empty.
type cookieJars struct {
	mu   sync.Mutex
	jars map[discovery.Request]*cookieJar
}

func (c *cookieJars) take(request discovery.Request) *cookieJar {
	c.mu.Lock()
	defer c.mu.Unlock()
	jar := c.jars[request]
	if jar == nil {
		return newCookieJar()
	}
	delete(c.jars, request)
	return jar
}

func (c *cookieJars) keep(request discovery.Request, jar *cookieJar) {
	if len(jar.seen) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.jars == nil {
		c.jars = map[discovery.Request]*cookieJar{}
	}
	jar.used = time.Now()
	c.jars[request] = jar
	maps.DeleteFunc(c.jars, func(_ discovery.Request, j *cookieJar) bool { return jar.used.Sub(j.used) > jarLifetime })
}

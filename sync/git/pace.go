package git

import (
	"time"
)

// This file decides how often a repository is polled while someone works on it.

const (
	// After activity, polls are quickPoll apart for quickTime. They then slow down to the idle interval by activeTime.
	quickPoll  = 1500 * time.Millisecond
	quickTime  = 5 * time.Minute
	activeTime = 15 * time.Minute
	// serverPoll is the average time between the quick polls of all repositories on one server. GitLab allows 600 a minute,
	// Bitbucket 60,000 an hour.
	serverPoll = time.Second
	// refsPerPoll is how many refs count as one poll, because each answer lists them all.
	refsPerPoll = 1000
	// webhookProof is how many commits in a row a webhook must announce before a quick poll finds them. One could be
	// luck: Gitea's webhooks take up to four seconds.
	webhookProof = 3
)

// activity is what decides the pace of one repository.
type activity struct {
	last       time.Time // of a new commit, or a sign that one may follow; zero after an error of the server
	isNotified bool      // a webhook has arrived since the last poll began
	announced  int       // consecutive commits for which a webhook was ahead of the quick polls
	refs       int       // in the last answer
	next       time.Time // of the next poll
}

// recordCommit notes a new commit. A webhook that is only ahead of the slow polls proves nothing.
func (a *activity) recordCommit(now time.Time, isAnnounced bool) {
	switch wasQuick := now.Sub(a.last) < quickTime; {
	case !isAnnounced:
		a.announced = 0
	case wasQuick:
		a.announced++
	}
	a.last = now
}

// weight returns how much of its server's budget a repository uses, which is 0 unless it is polled quickly.
func (a activity) weight(now time.Time) int {
	if a.announced >= webhookProof || a.last.IsZero() || now.Sub(a.last) >= activeTime {
		return 0
	}
	return 1 + a.refs/refsPerPoll
}

// interval returns the time between polls. load is the sum of the weights on the server.
func (a activity) interval(now time.Time, idle time.Duration, load int) time.Duration {
	if a.weight(now) == 0 {
		return idle
	}
	slowed := max(0, now.Sub(a.last)-quickTime).Seconds() / (activeTime - quickTime).Seconds()
	wanted := quickPoll + time.Duration(slowed*float64(idle-quickPoll))
	return min(idle, max(wanted, time.Duration(load)*serverPoll))
}

// Expect has the matching sources polled quickly for a while, because someone is working on them. It does not affect
// those with an interval of their own or a webhook that is faster.
func (w *Watcher) Expect(match func(Spec) bool) {
	w.eachGroup(match, func(g *group) {
		g.updateActivity(func(a *activity) { a.last = time.Now() })
		signal(g.paced)
	})
}

// Notify is [Watcher.Trigger] for a webhook. Quick polls end once webhooks keep arriving before them.
func (w *Watcher) Notify(match func(Spec) bool) int {
	return w.eachGroup(match, func(g *group) {
		g.updateActivity(func(a *activity) { a.isNotified = true })
		signal(g.early)
	})
}

// Resume lets the next request of the matching sources pass, although their server has asked for a pause. That request
// opens a new connection, unless another source of the server has just done so.
func (w *Watcher) Resume(match func(Spec) bool) {
	w.eachGroup(match, func(g *group) {
		holds.Delete(g.key)
		for _, s := range g.current() {
			loc, err := s.location()
			if err != nil || match != nil && !match(s) {
				continue
			}
			current := w.rounds[loc.address()]
			if !current.join(s.Name) {
				reconnect(s)
			}
			w.rounds[loc.address()] = current
		}
	})
}

// NextPolls returns when each source is polled next, by its name.
func (w *Watcher) NextPolls() map[string]time.Time {
	next := map[string]time.Time{}
	w.eachGroup(nil, func(g *group) {
		for _, s := range g.current() {
			g.updateActivity(func(a *activity) { next[s.Name] = a.next })
		}
	})
	return next
}

func (g *group) updateActivity(update func(*activity)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	update(&g.activity)
}

// quickServer returns the location of a repository that may be polled quickly. Otherwise its host is "".
func (g *group) quickServer() location {
	for _, s := range g.current() {
		if loc, err := s.location(); err == nil && s.Interval == 0 {
			return loc // a local repository has no host, and is watched
		}
	}
	return location{}
}

// eachOnHost visits the groups that share a budget with this one, including itself. A forge counts HTTP and SSH
// together, so the port does not matter.
func (g *group) eachOnHost(visit func(*group)) {
	host := g.quickServer().host
	g.watcher.eachGroup(nil, func(other *group) {
		if host != "" && other.quickServer().host == host {
			visit(other)
		}
	})
}

// endQuickPolls slows down the repositories of a failing server. Another port of its host may be another server.
func (g *group) endQuickPolls() {
	failing := g.quickServer()
	g.eachOnHost(func(other *group) {
		if server := other.quickServer(); server.scheme == failing.scheme && server.port == failing.port {
			other.updateActivity(func(a *activity) { a.last = time.Time{} })
		}
	})
}

// pace returns the interval that applies now.
func (g *group) pace() time.Duration {
	var own activity
	g.updateActivity(func(a *activity) { own = *a })
	now, load := time.Now(), 0
	if own.weight(now) == 0 || g.quickServer().host == "" {
		return g.interval()
	}
	g.eachOnHost(func(other *group) {
		other.updateActivity(func(a *activity) { load += a.weight(now) })
	})
	return own.interval(now, g.interval(), load)
}

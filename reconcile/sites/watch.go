package sites

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file has what the leader remembers about a site without storing it.

// watch is what is not worth a write. A new leader starts without it.
type watch struct {
	name string // of the record
	state.Entry[state.Site]

	phase phase
	open  *request // nil once its answer is graded

	sent      time.Time // the last request for a page
	attempts  string    // [state.Site.Attempts] at that time
	contacted time.Time // the last request, handshake or connection
	worked    time.Time // the last request or poll that showed it to work
	nextPoll  time.Time

	busy     time.Time // when the site's networks were last seen to change
	unserved time.Time // when its service was last seen without a ready task
	unknown  time.Time // since when its node does not answer, or its requests wait for an update
}

// phase says whether a site needs a request outside its schedule. Each request for a page returns it to phaseRoutine.
type phase int

const (
	phaseRoutine    phase = iota // the record is current
	phaseConfirming              // a poll has seen a change, which a request without cookies must confirm
	phaseRetired                 // the site has had no service since its last request
)

// request is one that awaits its answer, with the circumstances in which it was sent.
type request struct {
	mode    Mode
	phase   phase  // of the watch
	attempt string // see [state.Site.ServedBy]

	isChanging bool // a deployment had begun to change things
	wasBusy    bool // tasks were changing
	isEarly    bool // the task may still have been starting
	isExtra    bool // only the task's health check has caused the request

	answer      state.SiteAnswer
	certificate *Certificate // that came with the answer
}

// Receive takes the answer to a request.
func (c *Checker) Receive(id string, answer state.SiteAnswer) {
	if w := c.watches[id]; w != nil && w.open != nil {
		w.open.answer = answer
	}
}

// ReceiveCertificate takes the certificate that came with an answer, or nil.
func (c *Checker) ReceiveCertificate(id string, certificate *Certificate) {
	if w := c.watches[id]; w != nil && w.open != nil {
		w.open.certificate = certificate
	}
}

// open makes a request the open one of a site, and notes its circumstances.
func (r *round) open(s *state.Site, w *watch, q *request) {
	w.open = q
	w.contacted = r.now.Log
	if q.mode == ModeHandshake || q.mode == ModeConnect {
		return
	}
	q.phase = w.phase
	q.isChanging = r.isChanging(s)
	q.wasBusy = r.activityOf(s).isBusy
	w.phase = phaseRoutine
	w.sent = r.now.Log
	w.attempts = r.groups.tasksOf(s).attempts
}

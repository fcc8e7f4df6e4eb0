package sitecheck

import (
	"sync"
	"time"
)

// maxTurn is how long an unanswered request delays the next one to its service.
const maxTurn = 250 * time.Millisecond

// pacer orders the requests to each service. Overlapping ones leave Traefik a spare connection, for which servers such
// as gunicorn wait when they stop. It holds the end of the latest turn by service, and is not safe for concurrent use.
type pacer map[string]chan struct{}

// enqueue reserves the next turn of a service. The result waits for that turn, and then calls send.
func (p pacer) enqueue(service string) func(send func()) {
	previous := p[service]
	own := make(chan struct{})
	p[service] = own
	return func(send func()) {
		if previous != nil {
			<-previous
		}
		endTurn := sync.OnceFunc(func() { close(own) })
		defer endTurn()
		defer time.AfterFunc(maxTurn, endTurn).Stop()
		send()
	}
}

package names

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"
)

// This file queues the queries of each client, so that a burst overruns no upstream server and delays no other client.

const (
	// maxSending is how many queries of a client go out at once. dnsmasq refuses more than 150.
	maxSending = 128
	// sendingTime is how long an unanswered query counts toward maxSending, so that slow names hold up no others.
	sendingTime = 250 * time.Millisecond
	// maxPending bounds the waiting and the unanswered queries of a client.
	maxPending = 2048
)

var errBusy = errors.New("too many concurrent DNS queries")

type clientQueue struct {
	sending chan struct{}
	pending int
}

// queues holds the queue of each client that has pending queries.
type queues struct {
	mu       sync.Mutex
	byClient map[netip.Addr]*clientQueue
}

// enter waits until a query of the client may go out. The caller must call leave when that query has ended.
func (qs *queues) enter(ctx context.Context, client netip.Addr) (leave func(), err error) {
	q := qs.join(client)
	if q == nil {
		return nil, errBusy
	}
	select {
	case q.sending <- struct{}{}:
	case <-ctx.Done():
		qs.leave(client, q)
		return nil, ctx.Err()
	}
	slow := time.AfterFunc(sendingTime, func() { <-q.sending })
	return func() {
		if slow.Stop() {
			<-q.sending
		}
		qs.leave(client, q)
	}, nil
}

// join counts a query, and returns nil if the client's queue is full.
func (qs *queues) join(client netip.Addr) *clientQueue {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byClient[client]
	if q == nil {
		q = &clientQueue{sending: make(chan struct{}, maxSending)}
		qs.byClient[client] = q
	}
	if q.pending == maxPending {
		return nil
	}
	q.pending++
	return q
}

func (qs *queues) leave(client netip.Addr, q *clientQueue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if q.pending--; q.pending == 0 {
		delete(qs.byClient, client)
	}
}

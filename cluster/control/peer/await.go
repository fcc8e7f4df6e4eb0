package peer

import (
	"context"
	"errors"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// probeInterval is how often a peer that works on a request has to show that it is alive.
const probeInterval = time.Second

// ErrAbsent reports that a peer is lost, refuses connections, or has been silent for [StallTimeout].
var ErrAbsent = errors.New("the node is not reachable")

// Await sends a request to a peer, and waits for as long as the peer responds to probes. The work may thus take much
// longer than [StallTimeout], which only limits silence.
func (s Set) Await(ctx context.Context, v *state.View, node string, send func(context.Context, *api.Client) error) error {
	if s.isAbsent(v, node) {
		return ErrAbsent
	}
	client, err := s.Client(node)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(StallTimeout, func() { cancel(ErrAbsent) })
	go func() {
		defer silence.Stop()
		for ctxtime.Sleep(ctx, probeInterval) {
			if _, err := client.Ping(ctx); err == nil {
				silence.Reset(StallTimeout)
			}
		}
	}()
	err = send(ctx, client)
	wasSilent := err != nil && errors.Is(context.Cause(ctx), ErrAbsent)
	if wasSilent || errors.Is(err, api.ErrUnreachable) || errors.Is(err, api.ErrGone) {
		return ErrAbsent
	}
	return err
}

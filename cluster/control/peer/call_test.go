package peer

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// idleDialer returns clients that never connect.
type idleDialer struct{}

func (idleDialer) Client(id string) (*api.Client, error) { return api.NewClientTo(id, nil), nil }

func TestCall(t *testing.T) {
	type served struct {
		isRemote bool
		limit    time.Duration // 0 without a deadline
	}
	serve := func(ctx context.Context, isRemote bool) (served, error) {
		s := served{isRemote: isRemote}
		if deadline, ok := ctx.Deadline(); ok {
			s.limit = time.Until(deadline).Round(defaultTimeout)
		}
		return s, nil
	}
	local := func(ctx context.Context, _ struct{}) (served, error) { return serve(ctx, false) }
	remote := func(ctx context.Context, _ *api.Client, _ struct{}) (served, error) { return serve(ctx, true) }

	open := t.Context()
	limited, cancel := context.WithTimeout(open, time.Hour)
	defer cancel()
	member := Set{Dialer: idleDialer{}, Self: "a"}
	lone := Set{Self: "a"}
	for name, c := range map[string]struct {
		target    Target
		isLimited bool
		want      served
		err       error
	}{
		"this node":                 {target: member.Node("a")},
		"another node":              {target: member.Node("b"), want: served{true, defaultTimeout}},
		"the caller's limit":        {target: member.Node("b"), isLimited: true, want: served{true, time.Hour}},
		"a long call":               {target: member.Node("b").Long(), want: served{isRemote: true}},
		"no node to forward to":     {target: member.Forward(open, "")},
		"forward without a cluster": {target: lone.Forward(open, "b")},
		"call without a cluster":    {target: lone.Node("b"), err: errStandalone},
	} {
		ctx := open
		if c.isLimited {
			ctx = limited
		}
		got, err := Call(ctx, c.target, remote, struct{}{}, local)
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %+v, %v; want %+v, %v", name, got, err, c.want, c.err)
		}
	}
}

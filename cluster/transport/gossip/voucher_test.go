package gossip

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/vouch"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

type fakeHelper struct{ plan atomic.Pointer[vouch.Plan] }

func (*fakeHelper) Grace() time.Duration { return 20 * time.Second }
func (s *fakeHelper) Arm(p vouch.Plan)   { s.plan.Store(&p) }

func TestTimeUntilACrashedAgentIsGone(t *testing.T) {
	for name, c := range map[string]struct {
		timing Timing
		rotate bool
		sent   func(packets [][]byte) [][]byte
		want   time.Duration
	}{
		"machine stays up":    {sent: slices.Clone[[][]byte], want: 23 * time.Second},
		"after a key change":  {sent: slices.Clone[[][]byte], rotate: true, want: 23 * time.Second},
		"machine dies":        {sent: func([][]byte) [][]byte { return nil }, want: 3 * time.Second},
		"machine dies later":  {sent: func(p [][]byte) [][]byte { return p[:25] }, want: 8 * time.Second},
		"duplicated vouchers": {sent: func(p [][]byte) [][]byte { return slices.Repeat(p[:1], 99) }, want: 3 * time.Second},
		"corrupt vouchers": {want: 3 * time.Second, sent: func(p [][]byte) [][]byte {
			for _, packet := range p {
				packet[len(packet)-1]++
			}
			return p
		}},
		"longer timeout": {
			timing: TimingFor(15 * time.Second), sent: func([][]byte) [][]byte { return nil }, want: 15 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, crashHelper := newWeb(), new(fakeHelper)
				serverConf, workerConf := w.config(1, Server), w.config(2, Worker)
				serverConf.Timing, workerConf.Standby = c.timing, crashHelper
				server, worker := start(t, serverConf), start(t, workerConf)
				wait.Until(t, time.Minute, "both have joined", func() bool { return whole([]*node{server, worker}, 2) })
				time.Sleep(time.Second)
				if key := bytes.Repeat([]byte{99}, keySize); c.rotate {
					for _, n := range []*node{server, worker} {
						if err := errors.Join(n.AddKey(key), n.UseKey(key), n.RemoveKey(n.conf.Keys[0])); err != nil {
							t.Fatal(err)
						}
					}
					time.Sleep(time.Second)
				}
				w.setBoth(addressOf(1), addressOf(2), true)
				plan, helper := *crashHelper.plan.Load(), w.end(addressOf(22))
				plan.Packets = c.sent(plan.Packets)
				go plan.Send(t.Context(), func(p []byte, to netip.AddrPort) { helper.Send(p, to.String()) })
				took := timeUntil(t, time.Minute, "the worker is gone", func() bool { return server.sees("n2", Gone) })
				if (took - c.want).Abs() > 3*LAN.Beat {
					t.Errorf("gone after %s, want %s", took, c.want)
				}
			})
		})
	}
}

func TestVoucherOfAnEarlierRunIsIgnored(t *testing.T) {
	d := newDetector("n0", 1, LAN, true)
	d.known(0, "n1", 2, false)
	for now := LAN.Beat; now <= LAN.Gone; now += LAN.Beat {
		d.recordVoucher(now, message{from: "n1", incarnation: 1, seq: uint64(now)})
		d.tick(now)
	}
	if got := d.peers["n1"].state; got != Gone {
		t.Errorf("the node is %s, want gone", got)
	}
}

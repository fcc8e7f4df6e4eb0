// Package vouch lets a helper process tell the servers that a machine is still up after its agent
// has crashed, so that the tasks on it are not replaced while the agent restarts.
//
// The agent writes a [Plan] to the helper's standard input whenever the servers or the gossip key
// change. The kernel closes that pipe when the agent dies, and the helper then sends the packets of
// the last plan. The packets are encrypted in advance: the helper holds no key, and cannot vouch for
// another node or for longer than the agent allowed. A dead machine sends nothing, and neither does
// the helper of an agent that hangs, so both are detected as quickly as without a helper.
//
// This package is linked into gitops-keeper and imports only the standard library.
package vouch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Plan says what to send after the agent has died.
type Plan struct {
	From     netip.Addr       `json:"from"`     // source address; zero lets the kernel choose
	Servers  []netip.AddrPort `json:"servers"`  // gossip addresses
	Packets  [][]byte         `json:"packets"`  // each is sent to every server, in order
	Interval time.Duration    `json:"interval"` // between two packets
}

// Send passes each packet to send at its time. It returns after the last one, or when ctx ends.
func (p Plan) Send(ctx context.Context, send func(packet []byte, to netip.AddrPort)) {
	for _, packet := range p.Packets {
		for _, server := range p.Servers {
			send(packet, server)
		}
		if !ctxtime.Sleep(ctx, p.Interval) {
			return
		}
	}
}

// Serve reads JSON-encoded plans until the input ends, then sends the last complete one over UDP.
func Serve(ctx context.Context, plans io.Reader, log *slog.Logger) error {
	plan, err := lastPlan(plans)
	if err != nil || len(plan.Servers) == 0 {
		return err
	}
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: plan.From.AsSlice()})
	if err != nil {
		return fmt.Errorf("open a UDP socket: %w", err)
	}
	defer conn.Close()
	log.Warn("the agent exited unexpectedly; reporting this machine as up while it restarts",
		"grace", (time.Duration(len(plan.Packets)) * plan.Interval).String())
	plan.Send(ctx, func(packet []byte, to netip.AddrPort) {
		_, _ = conn.WriteToUDPAddrPort(packet, to) // the servers expect packet loss
	})
	return nil
}

func lastPlan(plans io.Reader) (Plan, error) {
	var last Plan
	for decoder := json.NewDecoder(plans); ; {
		var next Plan
		switch err := decoder.Decode(&next); {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF): // the agent may die mid-write
			return last, nil
		case err != nil:
			return Plan{}, fmt.Errorf("read from the agent: %w", err)
		}
		last = next
	}
}

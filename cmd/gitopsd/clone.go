package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/datasafety"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// cloneFile marks a data directory as a clone, so that it also stays out while the original is off.
	cloneFile = "clone-of"
	// cloneTimeout bounds each call to the original or to a server.
	cloneTimeout = 3 * time.Second
	// addressQueryTimeout is how long unreachable servers delay a start.
	addressQueryTimeout = 500 * time.Millisecond
)

// refuseClone fails if another machine responds with this node's identity. It must run before the cluster port opens,
// because the other address may be this machine's too.
func (d *daemon) refuseClone(ctx context.Context) error {
	config := &d.config
	if config.Member.Identity == nil {
		return nil
	}
	// The port never runs, and only dials.
	port, err := trust.NewPort(trust.Options{Listener: new(net.TCPListener), Identity: config.Member.Identity})
	if err != nil {
		return err
	}
	stored, _ := config.Store.View().Nodes.Get(config.ID)
	file := filepath.Join(d.opts.dataDir, cloneFile)
	text, err := os.ReadFile(file)
	original := strings.TrimSpace(string(text))
	if err != nil {
		// A clone may advertise the original's address. If the address is this machine's, nothing listens there yet.
		original = cmp.Or(d.queryOwnAddress(ctx, port), stored.Value.Port)
		if original == "" || !respondsAt(ctx, port, config.ID, original) {
			return nil
		}
		err = replaceFile(file, []byte(original+"\n"))
	}
	own := config.Record.Port
	if own == original {
		own = localAddressToward(ctx, original)
	}
	d.reportClone(ctx, port, own)
	return errors.Join(fmt.Errorf("this machine at %s is a clone of node %s, which was running at %s; "+
		"to join it as a new node, %s; "+
		"to use it instead, shut the other one down for good and delete %s",
		own, stored.Value.Name, original, leaveAdvice, file), err)
}

// localAddressToward returns the IP address from which this machine reaches another. It sends nothing.
func localAddressToward(ctx context.Context, address string) string {
	c, err := (&net.Dialer{Timeout: cloneTimeout}).DialContext(ctx, "udp", address)
	if err != nil {
		return "an unknown address"
	}
	defer c.Close()
	host, _, _ := net.SplitHostPort(c.LocalAddr().String())
	return host
}

// errOutbid ends the agent so that it starts again, with a higher incarnation.
var errOutbid = errors.New("a clone of this node has taken its place, and is gone")

// watchIncarnation returns errOutbid once the cluster has declared a later run of this node gone. The other nodes ignore
// this run from then on.
func (d *daemon) watchIncarnation(ctx context.Context) error {
	work := control.Periodic{Name: "incarnation", Log: d.config.Store, Delay: addressCheckInterval, Pause: addressCheckInterval}
	work.WakesOn = func(v *state.View, seen uint64) bool { return control.TablesChanged(v, seen, "nodes") }
	return work.Run(ctx, func(_ context.Context, v *state.View) (time.Duration, error) {
		e, _ := v.Nodes.Get(d.config.ID)
		switch gone := e.Value.Gone; {
		case gone == nil || gone.Incarnation <= d.config.Member.Incarnation:
			return 0, nil
		case gone.Incarnation < uint64(max(0, time.Now().Unix())):
			return 0, errOutbid
		}
		return addressCheckInterval, nil // until the clock has passed that number
	})
}

func dialServer(port *trust.Port, id string, server state.Node) *api.Client {
	return api.NewClientTo(server.Name, func(ctx context.Context) (net.Conn, error) {
		return port.Dial(ctx, membership.ProtoNode, server.Port, id)
	})
}

// queryOwnAddress returns this node's address according to the first other server that responds, or "". It differs
// from the stored one if a copy of this machine has started first.
func (d *daemon) queryOwnAddress(ctx context.Context, port *trust.Port) string {
	ctx, cancel := context.WithTimeout(ctx, addressQueryTimeout)
	defer cancel()
	nodes := d.config.Store.View().Nodes
	addresses := make(chan string, nodes.Len())
	var queries sync.WaitGroup
	for id, e := range nodes.All() {
		if id == d.config.ID || e.Value.Role == state.RoleWorker {
			continue
		}
		queries.Go(func() {
			server := dialServer(port, id, e.Value)
			defer server.Close()
			all, _ := server.Nodes(ctx) // a node must start without its servers
			if i := slices.IndexFunc(all, func(n api.NodeInfo) bool { return n.ID == d.config.ID }); i >= 0 {
				addresses <- all[i].Port
				cancel()
			}
		})
	}
	queries.Wait()
	close(addresses)
	return <-addresses
}

// respondsAt reports whether a node presents its certificate at an address.
func respondsAt(ctx context.Context, port *trust.Port, node, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
	defer cancel()
	c, err := port.Dial(ctx, membership.ProtoNode, address, node)
	if err == nil {
		_ = c.Close() // only the handshake matters
	}
	return err == nil
}

// reportClone tries each server until one has recorded this clone.
func (d *daemon) reportClone(ctx context.Context, port *trust.Port, address string) {
	report := datasafety.ReportClone(d.config.ID, address, time.Now())
	for id, e := range d.config.Store.View().Nodes.All() {
		if e.Value.Role == state.RoleWorker {
			continue
		}
		server := dialServer(port, id, e.Value)
		ctx, cancel := context.WithTimeout(ctx, cloneTimeout)
		_, err := server.Propose(ctx, state.Command{Actor: "node/" + d.config.ID, Items: []state.Item{{report}}})
		cancel()
		server.Close()
		if err == nil {
			return
		}
		d.log.Warn("failed to report this clone", "server", e.Value.Name, "err", err)
	}
}

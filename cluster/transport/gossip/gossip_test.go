package gossip

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
	"go.uber.org/goleak"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

func TestConfigIsChecked(t *testing.T) {
	good := Config{ID: "n1", Incarnation: 1, Cluster: "c1", Bind: "127.0.0.1:0", Keys: [][]byte{testKey}, Meta: Meta{Role: Server}}
	if _, err := Open(good); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*Config){
		`node ID: invalid ID "n 1"`:          func(c *Config) { c.ID = "n 1" },
		"cluster ID":                         func(c *Config) { c.Cluster = "" },
		"the incarnation must be at least 1": func(c *Config) { c.Incarnation = 0 },
		"neither server nor worker":          func(c *Config) { c.Meta.Role = "" },
		"a bind address":                     func(c *Config) { c.Bind = "" },
		"a gossip key is required":           func(c *Config) { c.Keys = nil },
		"has 32 bytes, not 9":                func(c *Config) { c.Keys = [][]byte{testKey, []byte("secretkey")} },
		"gone 4 beats more":                  func(c *Config) { c.Timing = Timing{Beat: time.Second, Suspect: 2 * time.Second, Gone: 3 * time.Second} },
	} {
		conf := good
		change(&conf)
		_, err := Open(conf)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
		if err != nil && strings.Contains(err.Error(), "secretkey") {
			t.Errorf("a key is in the error: %v", err)
		}
	}
	for want, change := range map[string]func(*Config){
		"not a reachable address":                  func(c *Config) { c.Bind = "0.0.0.0:0" },
		"advertise here: it must be an IP address": func(c *Config) { c.Advertise = "here" },
		"listen on localhost:1: it must be an IP":  func(c *Config) { c.Bind = "localhost:1" },
	} {
		conf := good
		change(&conf)
		g, err := Open(conf)
		if err != nil {
			t.Fatal(err)
		}
		if err := g.Run(context.Background()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
		if err := g.Run(context.Background()); err == nil || !strings.Contains(err.Error(), "already started") {
			t.Errorf("run again: %v", err)
		}
	}
}

func TestWhoIsAdmitted(t *testing.T) {
	w := newWeb()
	g, err := Open(w.config(1, Server))
	if err != nil {
		t.Fatal(err)
	}
	d := &delegate{g}
	node := func(name string, c nodeMeta) *memberlist.Node {
		return &memberlist.Node{Name: name, Addr: net.IPv4(10, 0, 0, 2), Port: 7946, Meta: c.encode()}
	}
	good := nodeMeta{"c1", 5, Meta{Role: Worker}}
	two := node("n2", good)
	if err := d.NotifyAlive(two); err != nil {
		t.Fatal(err)
	}
	d.NotifyJoin(two)
	unreachable := node("n3", good)
	unreachable.Addr = net.IPv4zero
	old := good
	old.incarnation = 4
	d.NotifyJoin(node("n4", good))
	g.Forget("n4")
	refused := func(n *memberlist.Node, want string) {
		t.Helper()
		if err := d.NotifyAlive(n); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	refused(node("n3/../n2", good), "invalid ID")
	refused(unreachable, "no reachable address")
	refused(&memberlist.Node{Name: "n3", Addr: two.Addr, Port: 1, Meta: []byte{metaVersion}}, "truncated")
	refused(&memberlist.Node{Name: "n3", Addr: two.Addr, Port: 1, Meta: []byte{9}}, "gossip version 9")
	refused(node("n2", old), "outdated incarnation")
	refused(node("n3", nodeMeta{"c2", 1, Meta{Role: Worker}}), "belongs to cluster c2")
	refused(node("n1", good), "is an old copy; join")
	refused(node("n4", good), "was removed from the cluster")
	for i := len(g.entries); i < maxMembers; i++ {
		d.NotifyJoin(node(fmt.Sprintf("m%d", i), good))
	}
	refused(node("n9999", good), "reached the limit")
	again := good
	again.incarnation = 6
	if err := d.NotifyAlive(node("n2", again)); err != nil {
		t.Errorf("a later run: %v", err)
	}
}

// A node that is back at another address is answered there at once, and a recorded message does not move it.
func TestAMessageTellsTheAddress(t *testing.T) {
	w := newWeb()
	g, err := Open(w.config(1, Server))
	if err != nil {
		t.Fatal(err)
	}
	d := &delegate{g}
	d.NotifyJoin(&memberlist.Node{Name: "n2", Addr: net.IPv4(10, 0, 0, 2), Port: 7946, Meta: nodeMeta{"c1", 1, Meta{Role: Worker}}.encode()})
	for _, c := range []struct {
		incarnation, seq uint64
		from, want       string
	}{
		{1, 5, "10.0.0.2:7946", "10.0.0.2:7946"},
		{2, 1, "10.0.0.3:7946", "10.0.0.3:7946"},
		{1, 6, "10.0.0.2:7946", "10.0.0.3:7946"},
		{2, 1, "10.0.0.66:7946", "10.0.0.3:7946"},
	} {
		m := message{kind: beat, from: "n2", address: netip.MustParseAddrPort(c.from), incarnation: c.incarnation, seq: c.seq}
		d.NotifyMsg(m.encode())
		if got := g.Members()[1].Address; got != c.want {
			t.Errorf("after message %d of run %d from %s it is at %s", c.seq, c.incarnation, c.from, got)
		}
	}
}

// Real sockets on the loopback interface.
func TestLoopback(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for gossip in real time")
	}
	t.Cleanup(func() { goleak.VerifyNone(t, goleak.IgnoreCurrent()) })
	t.Run("three nodes", func(t *testing.T) {
		// A key of its own: another run of this test on the machine may get the ports that this one has left.
		key := make([]byte, len(testKey))
		rand.Read(key)
		var all []*node
		for i := 1; i <= 3; i++ {
			conf := Config{
				ID: id(i), Incarnation: 1, Cluster: "c1", Bind: "127.0.0.1:0", Keys: [][]byte{key}, Meta: Meta{Role: Server},
				Timing: Timing{Beat: 50 * time.Millisecond, Suspect: 500 * time.Millisecond, Gone: 2 * time.Second},
			}
			if len(all) > 0 {
				conf.Seeds = []string{all[0].Members()[0].Address}
			}
			n := start(t, conf)
			wait.Until(t, 10*time.Second, "it listens", func() bool { return n.Members()[0].Address != "" })
			all = append(all, n)
			wait.Until(t, 20*time.Second, "all are here", func() bool { return whole(all, i) })
		}
		// Rubbish on the port ends nothing.
		address := all[0].Members()[0].Address
		for _, network := range []string{"udp", "tcp"} {
			c, err := net.Dial(network, address)
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range [][]byte{{0}, bytes.Repeat([]byte{0xff}, 5000), message{kind: beat, from: "n2"}.encode()} {
				if _, err := c.Write(b); err != nil && network == "udp" {
					t.Fatal(err)
				}
			}
			c.Close()
		}
		all[1].stop()
		wait.Until(t, 10*time.Second, "n2 has left", func() bool { return all[0].sees("n2", Left) && all[2].sees("n2", Left) })
		if !all[0].sees("n3", Here) {
			t.Errorf("n3 is not here: %v", all[0].Members())
		}
	})
}

// Who opens streams and says nothing is dropped, and others still get in.
func TestSlowStreamsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		one := start(t, w.config(1, Server))
		synctest.Wait()
		slow := w.end(addressOf(66))
		open := 0
		for range maxStreams + 50 {
			c, err := slow.Dial(t.Context(), addressOf(1))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			synctest.Wait()
			// It fails where the other side has closed the stream.
			if c.SetReadDeadline(time.Now()) == nil {
				open++
			}
		}
		if open != maxStreams {
			t.Errorf("%d streams are open, want %d", open, maxStreams)
		}
		time.Sleep(streamTimeout + time.Second)
		two := start(t, w.config(2, Server))
		wait.Until(t, 10*time.Second, "both are here", func() bool { return whole([]*node{one, two}, 2) })
	})
}

// Nobody without the key can make a node read on for ever.
func TestLongStreamsAreCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		start(t, w.config(1, Server))
		synctest.Wait()
		c, err := w.end(addressOf(66)).Dial(t.Context(), addressOf(1))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		// An encrypted state of 16 MiB: type 10, and the length.
		head := []byte{10, 1, 0, 0, 0}
		sent, err := c.Write(append(head, make([]byte, 16<<20)...))
		if err == nil || sent < maxStreamBytes || sent > maxStreamBytes+1<<20 {
			t.Errorf("%d bytes are read, %v", sent, err)
		}
	})
}

func TestMemberlistLines(t *testing.T) {
	j := &journal{}
	l := newMemberlistLogger(slog.New(slog.NewTextHandler(j, &slog.HandlerOptions{Level: slog.LevelDebug})))
	l.Printf("[ERR] memberlist: Push/Pull with n1 failed")
	l.Printf("[WARN] memberlist: Refuting a suspect message (from: n1)")
	l.Printf("[INFO] memberlist: Suspect n1 has failed, no acks received")
	l.Printf("[DEBUG] memberlist: Stream connection")
	l.Printf("[WARN] memberlist: ignoring alive message for 'n1': it belongs to")
	l.Printf("Err: Could not set the deadline")
	for _, want := range []string{
		`level=WARN msg="Push/Pull with n1 failed"`, `level=INFO msg="Refuting a suspect message (from: n1)"`,
		`level=DEBUG msg="Suspect n1 has failed, no acks received"`, `level=INFO msg="Err: Could not set the deadline"`,
	} {
		if !j.has(want) {
			t.Errorf("%s is missing in\n%s", want, j)
		}
	}
	if j.has("Stream") || j.has("ignoring") {
		t.Errorf("too much is said:\n%s", j)
	}
	for i := range 1000 {
		l.Printf("[ERR] memberlist: Decrypt packet failed: %d", i)
	}
	if n := strings.Count(j.String(), "Decrypt"); n == 0 || n > logLines {
		t.Errorf("%d lines of 1000 are written", n)
	}
}

// A node that the log removes while it joins does not come back by what memberlist was about to say of it, nor in a later run: only when the log has it again.
func TestForgottenWhileItJoins(t *testing.T) {
	g, err := Open(newWeb().config(1, Server))
	if err != nil {
		t.Fatal(err)
	}
	d := &delegate{g}
	at := netip.MustParseAddrPort("10.0.0.2:7946")
	run := func(incarnation uint64) *memberlist.Node {
		return &memberlist.Node{Name: "n2", Addr: net.IP(at.Addr().AsSlice()), Port: at.Port(), Meta: nodeMeta{"c1", incarnation, Meta{Role: Worker}}.encode()}
	}
	if err := d.NotifyAlive(run(1)); err != nil {
		t.Fatal(err)
	}
	g.Forget("n2") // nobody knows it yet
	d.NotifyJoin(run(1))
	if err := d.NotifyAlive(run(2)); err == nil {
		t.Error("a later run of a removed node is admitted")
	}
	d.NotifyMsg(message{kind: beat, from: "n2", to: "n1", incarnation: 2, seq: 1, address: at}.encode())
	if m := g.Members(); len(m) != 1 || len(g.toContact) > 0 {
		t.Errorf("a removed node is back: %v, or looked for: %v", m, g.toContact)
	}
	if err := g.Expect("n2", 2, at, Worker); err != nil {
		t.Fatal(err)
	}
	if err := d.NotifyAlive(run(3)); err != nil || len(g.Members()) != 2 {
		t.Errorf("a node that the log has again: %v, %v", err, g.Members())
	}
}

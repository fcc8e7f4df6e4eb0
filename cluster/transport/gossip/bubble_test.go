package gossip

import (
	"bytes"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// Each of these stops its nodes at the end, and time stands still after that: a goroutine that Run left behind fails it.

func TestFiveJoinAndOneDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 5, 5)
		time.Sleep(30 * time.Second)
		if !whole(all, 5) {
			t.Fatal("not all are here after half a minute")
		}
		w.setCut(addressOf(3), "", true)
		w.setCut("", addressOf(3), true)
		alive := []*node{all[0], all[1], all[3], all[4]}
		took := timeUntil(t, 5*time.Second, "all see it gone", func() bool {
			for _, n := range alive {
				if !n.sees("n3", Gone) {
					return false
				}
			}
			return true
		})
		t.Logf("gone everywhere after %s", took)
		if took < 2500*time.Millisecond {
			t.Errorf("gone after %s: too soon", took)
		}
		for _, n := range alive {
			if n.count(Here) != 4 {
				t.Errorf("%s: %v", n.conf.ID, n.Members())
			}
			m, _ := n.member("n3")
			if age := time.Since(m.Since); age > took {
				t.Errorf("%s is gone since %s", m.ID, age)
			}
		}
	})
}

// Workers get no heartbeats: memberlist tells them.
func TestAWorkerHearsOfAGoneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 5, 1)
		w.setCut(addressOf(3), "", true)
		w.setCut("", addressOf(3), true)
		took := timeUntil(t, 5*time.Second, "the server sees it gone", func() bool { return all[0].sees("n3", Gone) })
		slow := timeUntil(t, time.Minute, "a worker sees it gone", func() bool { return all[1].sees("n3", Gone) })
		t.Logf("server after %s, worker after %s", took, took+slow)
		w.setCut(addressOf(3), "", false)
		w.setCut("", addressOf(3), false)
		wait.Until(t, time.Minute, "all are here again", func() bool { return whole(all, 5) })
	})
}

func TestLossIsNoAlarm(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates ten minutes of gossip")
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 5, 5)
		w.mu.Lock()
		w.lost = 0.2
		w.mu.Unlock()
		seen := watch(all...)
		time.Sleep(10 * time.Minute)
		if gone := seen.end(Gone); len(gone) > 0 {
			t.Errorf("with a fifth of all packets lost these were seen as gone: %v", gone)
		}
		w.mu.Lock()
		w.lost = 0
		w.mu.Unlock()
	})
}

func TestACutLinkIsNoAlarm(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates twenty minutes of gossip")
	}
	for name, cut := range map[string]func(*web){
		"one way":   func(w *web) { w.setCut(addressOf(2), addressOf(1), true) },
		"both ways": func(w *web) { w.setBoth(addressOf(2), addressOf(1), true) },
	} {
		for kind, servers := range map[string]int{"servers": 5, "workers": 1} {
			t.Run(name+", others are "+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newWeb()
					all := cluster(t, w, 5, servers)
					w.mu.Lock()
					w.lost = 0.1
					w.mu.Unlock()
					cut(w)
					seen := watch(all[:servers]...)
					wait.Until(t, 5*time.Second, "it is suspected", func() bool { return all[0].sees("n2", Suspected) })
					time.Sleep(5 * time.Minute)
					if !all[0].sees("n2", Suspected) {
						t.Error("n2 is not suspected although nothing arrives from it")
					}
					if gone := seen.end(Gone); len(gone) > 0 {
						t.Errorf("seen as gone although others hear them: %v", gone)
					}
					// And when it dies, it is gone.
					w.setCut(addressOf(2), "", true)
					took := timeUntil(t, 8*time.Second, "n2 is gone", func() bool { return all[0].sees("n2", Gone) })
					t.Logf("gone after %s", took)
				})
			})
		}
	}
}

func TestPartitionAndHeal(t *testing.T) {
	for _, d := range []time.Duration{5 * time.Second, 10 * time.Minute} {
		t.Run(d.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeb()
				all := cluster(t, w, 5, 3)
				split := func(cut bool) {
					for _, a := range []int{1, 2} {
						for _, b := range []int{3, 4, 5} {
							w.setBoth(addressOf(a), addressOf(b), cut)
						}
					}
				}
				split(true)
				wait.Until(t, 5*time.Second, "each side sees the other gone", func() bool {
					return all[0].count(Gone) == 3 && all[1].count(Gone) == 3 && all[2].count(Gone) == 2
				})
				time.Sleep(d)
				split(false)
				took := timeUntil(t, 2*time.Second, "the servers see all again", func() bool { return whole(all[:3], 5) })
				all5 := timeUntil(t, time.Minute, "all see all again", func() bool { return whole(all, 5) })
				t.Logf("servers %s, workers %s after the partition healed", took, took+all5)
			})
		})
	}
}

func TestLeaveIsNotGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 5, 3)
		rest := []*node{all[0], all[1], all[3], all[4]}
		seen := watch(rest...)
		begin := time.Now()
		all[2].stop()
		t.Logf("the end took %s", time.Since(begin))
		for _, n := range rest {
			if !n.sees("n3", Left) {
				t.Errorf("%s does not know that n3 left", n.conf.ID)
			}
		}
		time.Sleep(2 * time.Minute)
		for _, n := range rest {
			if !n.sees("n3", Left) || n.count(Here) != 4 {
				t.Errorf("%s forgot that n3 left", n.conf.ID)
			}
		}
		// It comes back in a higher incarnation.
		conf := w.config(3, Server)
		conf.Incarnation = 2
		back := start(t, conf)
		wait.Until(t, 10*time.Second, "it is back", func() bool {
			for _, n := range rest {
				if m, _ := n.member("n3"); m.State != Here || m.Incarnation != 2 {
					return false
				}
			}
			return back.count(Here) == 5
		})
		if gone := seen.end(Gone); len(gone) > 0 {
			t.Errorf("seen as gone: %v", gone)
		}
	})
}

// A process that was killed and is back before anybody missed it is told by its incarnation, at a new address too.
func TestARestartIsTold(t *testing.T) {
	for name, address := range map[string]string{"same address": addressOf(3), "new address": addressOf(33)} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeb()
				all := cluster(t, w, 5, 5)
				rest := []*node{all[0], all[1], all[3], all[4]}
				dead := all[2]
				w.setCut(addressOf(3), "", true)
				w.setCut("", addressOf(3), true)
				dead.stop()
				w.setCut(addressOf(3), "", false)
				w.setCut("", addressOf(3), false)
				conf := w.config(3, Server)
				conf.Incarnation, conf.Transport = 2, w.end(address)
				back := start(t, conf)
				seen := watch(append(rest, back)...)
				wait.Until(t, 2*time.Second, "it is back", func() bool {
					for _, n := range rest {
						if m, _ := n.member("n3"); m.State != Here || m.Incarnation != 2 || m.Address != address {
							return false
						}
					}
					return back.count(Here) == 5
				})
				time.Sleep(time.Minute)
				if !whole(append(rest, back), 5) {
					t.Error("not all are here a minute later")
				}
				if gone := seen.end(Gone); len(gone) > 0 {
					t.Errorf("seen as gone: %v\n%s", gone, back.log)
				}
			})
		})
	}
}

func TestKeysRotateUnderTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 5, 5)
		seen := watch(all...)
		old := testKey
		for round := range 5 {
			key := bytes.Repeat([]byte{byte('a' + round)}, keySize)
			each := func(what string, f func(*node) error) {
				for _, n := range all {
					if err := f(n); err != nil {
						t.Fatalf("%s: %v", what, err)
					}
					time.Sleep(100 * time.Millisecond)
				}
			}
			each("use before add", func(n *node) error {
				if n.UseKey(key) == nil {
					t.Error("a key that was not added is used")
				}
				return nil
			})
			each("add", func(n *node) error { return n.AddKey(key) })
			each("add a third", func(n *node) error { return n.AddKey(bytes.Repeat([]byte{'z'}, keySize)) })
			each("use", func(n *node) error { return n.UseKey(key) })
			each("remove", func(n *node) error { return n.RemoveKey(old) })
			if all[0].RemoveKey(key) == nil {
				t.Error("the key in use is removed")
			}
			old = key
		}
		time.Sleep(20 * time.Second)
		if gone := seen.end(Gone); len(gone) > 0 || !whole(all, 5) {
			t.Errorf("seen as gone: %v", gone)
		}
		if got := len(all[0].ring.GetKeys()); got != 2 {
			t.Errorf("%d keys on the ring, want the last one and the third", got)
		}
	})
}

func TestStrangersAreRefusedInWords(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Config)
		words  string // in the stranger's log
		there  string // in the cluster's
	}{
		"a wrong key": {
			change: func(c *Config) { c.Keys = [][]byte{bytes.Repeat([]byte{'w'}, keySize)} },
			words:  "the gossip keys differ",
			there:  "could decrypt",
		},
		"another cluster": {
			change: func(c *Config) { c.Cluster = "c2" },
			words:  "belongs to cluster c1, not c2",
			there:  "belongs to cluster c2, not c1",
		},
		"a taken id": {
			change: func(c *Config) { c.ID = "n2" },
			words:  "still lists this node at 10.0.0.2:7946 instead of 10.0.0.9:7946",
			there:  "duplicate node ID at 10.0.0.2:7946 and 10.0.0.9:7946",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeb()
				all := cluster(t, w, 3, 3)
				conf := w.config(9, Server)
				c.change(&conf)
				stranger := start(t, conf)
				wait.Until(t, 10*time.Second, "it is told", func() bool { return stranger.log.has(c.words) && all[0].log.has(c.there) })
				time.Sleep(30 * time.Second)
				if !whole(all, 3) || len(all[0].Members()) != 3 {
					t.Errorf("it is in: %v", all[0].Members())
				}
			})
		})
	}
}

// An old copy of a node's data must not speak for it.
func TestALowerIncarnationIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		one := start(t, w.config(1, Server))
		conf := w.config(2, Server)
		conf.Incarnation = 7
		two := start(t, conf)
		wait.Until(t, 10*time.Second, "both are here", func() bool { return whole([]*node{one, two}, 2) })
		two.stop()
		conf = w.config(2, Server)
		conf.Incarnation = 4
		old := start(t, conf)
		wait.Until(t, 10*time.Second, "it is told", func() bool { return old.log.has("was seen at 10.0.0.2:7946 with incarnation 7 (local: 4)") })
		if m, _ := one.member("n2"); m.State != Left || m.Incarnation != 7 {
			t.Errorf("it speaks for n2: %v", m)
		}
	})
}

// What was recorded on the wire keeps a dead node alive for no longer than its newest heartbeat would.
func TestReplayKeepsNobodyAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 3, 3)
		var record [][]byte
		w.mu.Lock()
		w.tap = func(from, to string, b []byte) {
			if from == addressOf(3) && to == addressOf(1) {
				record = append(record, bytes.Clone(b))
			}
		}
		w.mu.Unlock()
		time.Sleep(20 * time.Second)
		w.mu.Lock()
		w.tap = nil
		w.mu.Unlock()
		w.setCut(addressOf(3), "", true)
		w.setCut("", addressOf(3), true)
		go func() {
			for t.Context().Err() == nil {
				for _, b := range record {
					w.mu.Lock()
					w.deliver(addressOf(3), addressOf(1), b)
					w.mu.Unlock()
					time.Sleep(5 * time.Millisecond)
				}
			}
		}()
		wait.Until(t, 4*time.Second, "n3 is gone", func() bool { return all[0].sees("n3", Gone) })
		time.Sleep(time.Minute)
		if !all[0].sees("n3", Gone) {
			t.Error("n3 is alive by replay")
		}
	})
}

func TestMetaSpreads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 4, 2)
		meta := all[3].conf.Meta
		wait.Until(t, 5*time.Second, "all know", func() bool {
			for _, n := range all {
				if m, _ := n.member("n4"); m.Meta != meta {
					return false
				}
			}
			return true
		})
	})
}

// A node may start before the node it is to join.
func TestLateSeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		conf := w.config(2, Server)
		conf.Seeds = []string{"nowhere", addressOf(1)}
		two := start(t, conf)
		time.Sleep(time.Minute)
		if !two.log.has("failed to join gossip") {
			t.Error("nobody was told that the join fails")
		}
		one := start(t, w.config(1, Server))
		wait.Until(t, 15*time.Second, "both are here", func() bool { return whole([]*node{one, two}, 2) })
	})
}

func TestForget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		all := cluster(t, w, 3, 3)
		for _, n := range all[:2] {
			n.Forget("n3")
		}
		time.Sleep(2 * time.Minute)
		for _, n := range all[:2] {
			if _, ok := n.member("n3"); ok {
				t.Errorf("%s has it still: %v", n.conf.ID, n.Members())
			}
		}
	})
}

// Where many start at once, memberlist's packets alone would take a quarter of a minute to tell all of all.
func TestManyStartAtOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a large cluster")
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		var all []*node
		for i := 1; i <= 60; i++ {
			role := Worker
			if i <= 3 {
				role = Server
			}
			all = append(all, start(t, w.config(i, role)))
		}
		t.Logf("all know all after %s", timeUntil(t, 1500*time.Millisecond, "all are here", func() bool { return whole(all, 60) }))
	})
}

// A node that memberlist did not tell of is met when it speaks.
func TestAStrangerIsMet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		one := start(t, w.config(1, Server))
		conf := w.config(2, Server)
		conf.Seeds = nil
		two := start(t, conf)
		synctest.Wait()
		two.mu.Lock()
		two.entries["n1"] = &entry{address: addressOf(1), incarnation: 1}
		two.detector.known(0, "n1", 1, true)
		two.mu.Unlock()
		wait.Until(t, 5*time.Second, "both are here", func() bool { return whole([]*node{one, two}, 2) })
	})
}

// A server that starts knows from the log whom it misses, and finds the others without a seed.
func TestWhoIsExpected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWeb()
		two, three := start(t, w.config(2, Server)), start(t, w.config(3, Worker))
		conf := w.config(1, Server)
		conf.Seeds = nil
		g, err := Open(conf)
		if err != nil {
			t.Fatal(err)
		}
		one := run(t, g, &journal{})
		for i := 2; i <= 4; i++ {
			if err := one.Expect(id(i), 1, netip.MustParseAddrPort(addressOf(i)), Server); err != nil {
				t.Fatal(err)
			}
		}
		if one.count(Here) != 1 || one.count(Suspected) != 3 {
			t.Errorf("at first: %v", one.Members())
		}
		wait.Until(t, 4*time.Second, "n4 is gone, the others are here", func() bool { return one.sees("n4", Gone) && one.count(Here) == 3 })
		wait.Until(t, 20*time.Second, "the others know", func() bool { return two.count(Here) == 3 && three.count(Here) == 3 })
		if m, _ := one.member("n3"); m.Meta.Role != Worker {
			t.Errorf("n3 is %v", m)
		}
		if err := one.Expect("n5", 1, netip.AddrPort{}, Server); err == nil {
			t.Error("a node without an address is expected")
		}
	})
}

package gossip

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"
)

// BenchmarkIdle runs nodes on the loopback interface, 5 of them servers, and tells what share of a core one takes. b.N is not looked at: an idle node has no
// operation to count.
func BenchmarkIdle(b *testing.B) {
	for _, workers := range []int{0, 95} {
		b.Run(fmt.Sprintf("servers=5/workers=%d", workers), func(b *testing.B) { idle(b, 5, workers) })
	}
}

// idle starts the nodes, waits until all see all, and then takes the processor time of ten quiet seconds.
func idle(b *testing.B, servers, workers int) {
	n := servers + workers
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	defer work.Wait()
	defer cancel()
	var all []*Gossip
	begin := time.Now()
	for i := range n {
		conf := Config{
			ID: fmt.Sprintf("n%d", i), Incarnation: 1, Cluster: "c1", Bind: "127.0.0.1:0", Keys: [][]byte{testKey}, Meta: Meta{Role: Worker, Version: "v1"},
		}
		if i < servers {
			conf.Meta.Role = Server
		}
		if i > 0 {
			conf.Seeds = []string{all[0].Members()[0].Address}
		}
		g, err := Open(conf)
		if err != nil {
			b.Fatal(err)
		}
		all = append(all, g)
		work.Go(func() {
			if err := g.Run(ctx); err != nil {
				b.Error(err)
			}
		})
		for i == 0 && g.Members()[0].Address == "" {
			time.Sleep(time.Millisecond)
		}
	}
	for _, g := range all {
		for len(g.Members()) != n {
			time.Sleep(10 * time.Millisecond)
		}
	}
	b.ReportMetric(time.Since(begin).Seconds(), "s-to-join-all")
	time.Sleep(5 * time.Second)
	const span = 10 * time.Second
	before := cpu(b)
	time.Sleep(span)
	used := cpu(b) - before
	b.ReportMetric(100*used.Seconds()/span.Seconds()/float64(n), "%core/node")
	b.ReportMetric(0, "ns/op")
	for _, g := range all {
		for _, m := range g.Members() {
			if m.State == Gone {
				b.Errorf("%s is gone for %s", m.ID, g.conf.ID)
			}
		}
	}
}

func cpu(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

package autoscale_test

import (
	"cmp"
	"testing"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSize(t *testing.T) {
	used := autoscale.Used{CPU: 2e8, CPUPeak: 1e9, Memory: 100 << 20, MemoryPeak: 200 << 20}
	for _, c := range []struct {
		name      string
		has, want manifest.Resources
	}{
		{"nothing is written", manifest.Resources{}, manifest.Resources{ReserveCPU: 24e7, ReserveMemory: 128 << 20, Memory: 240 << 20}},
		{"far too much", manifest.Resources{ReserveCPU: 2e9, ReserveMemory: 1 << 30, Memory: 4 << 30, CPU: 4e9},
			manifest.Resources{ReserveCPU: 24e7, ReserveMemory: 128 << 20, Memory: 240 << 20, CPU: 116e7}},
		{"too little", manifest.Resources{ReserveCPU: 1e8, ReserveMemory: 64 << 20, Memory: 201 << 20, CPU: 1e9},
			manifest.Resources{ReserveCPU: 24e7, ReserveMemory: 128 << 20, Memory: 240 << 20, CPU: 116e7}},
		{"near enough", manifest.Resources{ReserveCPU: 3e8, ReserveMemory: 120 << 20, Memory: 256 << 20, CPU: 15e8}, manifest.Resources{}},
	} {
		if got := autoscale.Size(used, c.has); got.ReserveCPU != c.want.ReserveCPU || got.ReserveMemory != c.want.ReserveMemory || got.Memory != c.want.Memory || got.CPU != c.want.CPU {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

// Whatever a container has and used: with the advice in place of what it has, no limit is below what is reserved, which a file may not have.
func TestSizesFitEachOther(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(most int64, name string) (least, peak int64) {
			peak = rapid.Int64Range(0, most).Draw(t, name)
			return rapid.Int64Range(0, peak).Draw(t, name+" of it"), peak
		}
		var u autoscale.Used
		var has manifest.Resources
		a, b := draw(300<<20, "used")
		u.Memory, u.MemoryPeak = manifest.Bytes(a), manifest.Bytes(b)
		a, b = draw(4e9, "used cpu")
		u.CPU, u.CPUPeak = manifest.CPU(a), manifest.CPU(b)
		a, b = draw(300<<20, "limit")
		has.ReserveMemory, has.Memory = manifest.Bytes(a), manifest.Bytes(b)
		a, b = draw(4e9, "limit cpu")
		has.ReserveCPU, has.CPU = manifest.CPU(a), manifest.CPU(b)
		got := autoscale.Size(u, has)
		if reserve, limit := cmp.Or(got.ReserveMemory, has.ReserveMemory), cmp.Or(got.Memory, has.Memory); reserve > limit {
			t.Errorf("used %+v, has %+v: %s of memory are reserved, and %s allowed", u, has, reserve, limit)
		}
		if reserve, limit := cmp.Or(got.ReserveCPU, has.ReserveCPU), cmp.Or(got.CPU, has.CPU); limit > 0 && reserve > limit {
			t.Errorf("used %+v, has %+v: %s cores are reserved, and %s allowed", u, has, reserve, limit)
		}
	})
}

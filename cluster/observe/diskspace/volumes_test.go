package diskspace

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestHungVolumesDelayNoOtherSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		thawed := make(chan struct{})
		defer close(thawed)
		var hung atomic.Int32
		c := newSizeCache()
		c.walk = func(_ context.Context, dir string) (int64, error) {
			if dir == "/hung" {
				hung.Add(1)
				<-thawed
			}
			return 42, nil
		}
		var volumes []api.VolumeInfo
		add := func(path string) {
			var v api.VolumeInfo
			v.Key = fmt.Sprint(len(volumes))
			v.Path = path
			volumes = append(volumes, v)
		}
		for range maxWalks {
			add("/hung")
		}
		c.measureAll(t.Context(), volumes)

		add("/local")
		began := time.Now()
		sizes := c.measureAll(t.Context(), volumes)
		if sizes[0] != timedOut(volumes[0]) || sizes[maxWalks].Bytes != 42 || sizes[maxWalks].Error != "" {
			t.Errorf("got %+v", sizes)
		}
		if took := time.Since(began); took > measureTimeout || hung.Load() != maxWalks {
			t.Errorf("the request took %s, and %d walks hang", took, hung.Load())
		}
	})
}

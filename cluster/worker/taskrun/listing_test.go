package taskrun

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// slowLister needs a second for a listing, whose only container has the listing's number.
type slowLister struct {
	runtime.Runtime
	calls int
}

func (l *slowLister) List(ctx context.Context) ([]runtime.Container, error) {
	l.calls++
	select {
	case <-time.After(time.Second):
		return []runtime.Container{{ID: strconv.Itoa(l.calls)}}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestCallersShareOnlyAListingThatBeginsLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lister := &slowLister{}
		h := NewHost(Config{Runtime: lister})
		var callers sync.WaitGroup
		expect := func(want string) {
			callers.Go(func() {
				if all, err := h.ListContainers(t.Context()); err != nil || all[0].ID != want {
					t.Errorf("got %v, %v; want listing %s", all, err, want)
				}
			})
		}
		expect("1")
		synctest.Wait()
		for range 100 {
			expect("2")
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := h.ListContainers(impatient); err == nil {
			t.Error("a caller waited beyond its deadline")
		}
		callers.Wait()
		expect("3")
		callers.Wait()
	})
}

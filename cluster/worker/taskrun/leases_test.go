package taskrun

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// late has a lease for each task, and nobody who ends it before a time.
type late struct {
	Leases
	from time.Time
	left time.Duration
}

func (l *late) Left(string) time.Duration { return l.left }

func (l *late) Guard(string, map[string]string) error {
	if time.Now().Before(l.from) {
		return errors.New("nobody would kill it")
	}
	return nil
}

// Who kills exclusive tasks begins to run with the first one, which waits for that. Without a lease nothing waits.
func TestTheFirstExclusiveTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct{ begins, left, waits time.Duration }{
			{2 * time.Second, 10 * time.Second, 2 * time.Second},
			{time.Hour, 10 * time.Second, keeperStartTimeout},
			{time.Hour, 0, 0},
		} {
			began := time.Now()
			j := &Job{Host: NewHost(Config{Leases: &late{from: began.Add(c.begins), left: c.left}})}
			j.Task = converge.Assignment{Spec: manifest.Service{Containers: []manifest.Container{{Name: "web"}}}}
			err := j.guardContainers(t.Context())
			if waited := time.Since(began); waited != c.waits || (err == nil) != (c.begins < keeperStartTimeout) {
				t.Errorf("guarded from %s on, with a lease of %s: %v after %s", c.begins, c.left, err, waited)
			}
		}
	})
}

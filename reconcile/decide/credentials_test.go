package decide_test

import (
	"fmt"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const leasedPath = "shop/db"

func (w *world) runCredentialsCommand(d *datadriven.TestData, arg func(int) string) {
	if w.renewed == nil {
		w.renewed, w.badLeases = map[string]uint64{}, map[uint64]bool{}
	}
	if d.Cmd == "renewed" {
		w.renewed[arg(0)] = w.view().Index
		w.nodes()
		return
	}
	w.put(state.Set(arg(0), state.Secret{Name: arg(0), Leased: []string{leasedPath}}),
		state.Credentials.Set(fmt.Sprint(leasedPath, "/", w.entry), state.Credential{Patience: manifest.Duration(time.Minute)}))
	w.badLeases[w.view().Index] = d.HasArg("bad")
}

// hasBadCredentials reports whether a task got a lease with which it crashes.
func (w *world) hasBadCredentials(t *state.Task) bool {
	for _, lease := range w.view().CredentialsAt(leasedPath) {
		if lease.Version <= max(t.Credentials, w.renewed[t.ID]) {
			return w.badLeases[lease.Version]
		}
	}
	return false
}

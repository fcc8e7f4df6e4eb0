package secretops

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSecretRevertsToTheValueThatServedLast(t *testing.T) {
	for name, c := range map[string]struct{ stable, want string }{
		"no rotation":                {"k0", "k0"},
		"the wrong value has failed": {"k1", "k1"},
		"the wrong value serves":     {"wrong", "k1"},
	} {
		item := state.Item{state.Set("stack", state.Stack{
			Name: "stack", Applied: &state.Applied{Release: "stalled"}, Stable: &state.Applied{Release: c.stable},
			Outcome: state.Outcome{Kind: state.Stalled}, History: []state.Outcome{{Kind: state.Deployed, Release: "k0"}},
		})}
		for i, ref := range []string{"k0", "k1", "wrong"} {
			key := state.FormerSecret("key", ref)
			if ref == "wrong" {
				key = "key"
			}
			release := state.Release{Stack: manifest.Stack{Secrets: []manifest.Secret{{Name: "key", Ref: ref}}}}
			item = append(item, state.Set(ref, release), state.Set(key, state.Secret{Name: "key", Ref: ref, SetAt: time.Unix(int64(i+1), 0)}))
		}
		v, err := control.ViewWith(statetest.New().View(), item)
		if err != nil {
			t.Fatal(err)
		}
		if got, found := lastDeployedValue(v, "key"); !found || got.Ref != c.want {
			t.Errorf("%s: got %q, want %s", name, got.Ref, c.want)
		}
	}
}

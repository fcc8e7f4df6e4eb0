package deployment_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNewValuesOfSealedVariables(t *testing.T) {
	const secret = manifest.SealedPrefix + "shop/web"
	spec := func(ref string, variables ...string) *manifest.Service {
		c := manifest.Container{Name: "web", Env: map[string]string{}}
		c.Secrets = []manifest.SecretUse{{Secret: secret, Ref: ref, Target: manifest.ValuesTarget}}
		for _, name := range variables {
			c.Env[name] = manifest.Placeholder("origin", name)
		}
		return &manifest.Service{Containers: []manifest.Container{c}}
	}
	rendered := time.Unix(100, 0).UTC()
	for name, c := range map[string]struct {
		edited         string
		after          time.Duration
		next           *manifest.Service
		isStored, fits bool
	}{
		"a variable is set":           {"KEY", time.Second, spec("2", "KEY", "USER"), true, true},
		"a commit adds a variable":    {"NEW", time.Second, spec("2", "KEY", "USER", "NEW"), false, true},
		"a commit drops a variable":   {"KEY", time.Second, spec("2", "KEY"), true, false},
		"a commit changes a SOPS one": {"KEY", -time.Second, spec("2", "KEY", "USER"), false, true},
	} {
		t.Run(name, func(t *testing.T) {
			log := statetest.New()
			_, err := log.Try(rendered, []state.Item{{
				state.Set(secret, state.Secret{Ref: "2", Stack: "shop"}),
				state.Set(state.FormerSecret(secret, "1"), state.Secret{Ref: "1", Stack: "shop", SetAt: rendered}),
				state.VariableEdits.Set("fleet/shop", state.VariableEdit{At: map[string]time.Time{c.edited: rendered.Add(c.after)}}),
			}})
			if err != nil {
				t.Fatal(err)
			}
			got := deployment.NewValuesOf(log.View(), &state.Stack{Name: "shop", Source: "fleet"}, spec("1", "KEY", "USER"), c.next)
			if len(got) != 1 || got[0].IsStored != c.isStored || got[0].Fits != c.fits {
				t.Errorf("got %+v", got)
			}
		})
	}
}

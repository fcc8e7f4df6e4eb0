package sealedvalues

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type fixedView struct {
	control.State
	view *state.View
}

func (f fixedView) View() *state.View { return f.view }

func TestGeneratedValuesStayWithTheirSource(t *testing.T) {
	s := newSecrets(t)
	// The stack cache was removed from source shop, and source blog now has a blocked one of that name.
	s.put(state.Item{state.FormerOwners.Set("cache", "shop")})
	for stack, source := range map[string]string{"db": "shop", "wiki": "blog", "cache": "blog", "db-pr-7": "shop#7", "unowned": ""} {
		name := manifest.RememberedName(stack)
		sealed, err := seal.Seal(name, []byte(stack), indexRecipients(s.state.View()).of(name))
		if err != nil {
			t.Fatal(err)
		}
		if s.put(state.Item{state.Put(name, 0, sealed)}); source != "" {
			s.put(state.Item{state.Put(stack, 0, state.Stack{Name: stack, Source: source})})
		}
	}
	s.store.State = fixedView{view: s.state.View()}
	for source, want := range map[string]string{"shop": "cache=cache db=db", "blog": "wiki=wiki", "shop#7": "db=db-pr-7"} {
		values, err := s.store.generatedValues(source)
		var got []string
		for _, stack := range state.Keys(values.Memories) {
			got = append(got, stack+"="+string(values.Memories[stack]))
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s gets %v, %v; want %s", source, got, err, want)
		}
	}
}

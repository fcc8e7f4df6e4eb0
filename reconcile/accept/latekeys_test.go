package accept_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestFormerlyIgnoredKeysWaitForACommit(t *testing.T) {
	for notice, use := range map[string]func(*manifest.Stack){
		"blkio_config is ignored: block I/O is not limited": func(s *manifest.Stack) {
			s.Services[0].Main().BlockIO = []manifest.BlockLimit{{Kind: "weight", Value: 100}}
		},
		"volumes.bind.selinux is ignored: files are not relabeled": func(s *manifest.Stack) {
			s.Services[0].Main().Mounts[0].Relabel = "z"
		},
		"networks.default.interface_name has no effect here": func(s *manifest.Stack) {
			s.Services[0].Networks[0].Interface = "lan"
		},
		"enable_ipv6 is ignored: container networks use IPv4": func(s *manifest.Stack) { s.Networks[0].IPv6 = true },
		"a sidecar uses the restart policy of its main service, web": func(s *manifest.Stack) {
			s.Services[0].Main().Restart = &manifest.RestartPolicy{Condition: manifest.RestartNever}
		},
	} {
		render := func(image string) accept.Intake {
			in := world.Intake(t, "one", "c1", "shop\n  web "+image)
			s := &in.Bundle.Stacks[0]
			s.Networks = []manifest.Network{{Name: "shop_default", Key: "default"}}
			s.Services[0].Networks = []manifest.Attachment{{Network: "shop_default"}}
			s.Services[0].Main().Mounts = []manifest.Mount{{Kind: manifest.MountBind, Source: "/srv", Target: "/srv"}}
			return in
		}
		w := world.Judged(t, "shop\n  web web:1")
		released := render("web:1")
		released.Bundle.Problems = []manifest.Problem{
			{Severity: manifest.Notice, Rule: "key-no-effect", Stack: "shop", Message: notice},
		}
		w.Accept(released)
		want := manifest.Hash(&released.Bundle.Stacks[0])
		for range 2 { // the second time, the notice is that of this version
			same := render("web:1")
			use(&same.Bundle.Stacks[0])
			same.Bundle = accept.CarryOver(w.View(), same.Bundle)
			if manifest.Hash(&same.Bundle.Stacks[0]) != want {
				t.Errorf("%s: the upgrade alone changed the stack", notice)
			}
			stored, _ := w.View().Stacks.Get("shop")
			stored.Value.Wanted.Problems = same.Bundle.Problems
			w.Put(state.Set("shop", stored.Value))
		}
		next := render("web:2")
		use(&next.Bundle.Stacks[0])
		want = manifest.Hash(&next.Bundle.Stacks[0])
		if got := accept.CarryOver(w.View(), next.Bundle); manifest.Hash(&got.Stacks[0]) != want {
			t.Errorf("%s: the key stayed dormant although tasks are replaced", notice)
		}
	}
}

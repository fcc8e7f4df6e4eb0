package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var steppedRollouts = map[string]string{"canary": "canary=1,promote", "blue-green": "blue-green=promote,10m"}

func steppedShop(steps, image, secret string) string {
	return fmt.Sprintf("shop\n  web %s replicas=3 order=start-first secret=db@%s %s", image, secret, steps)
}

// versionsOf counts the tasks of web that get traffic by image, digest and secret, and then those that get none.
func versionsOf(r *world.Shop) string {
	aside := r.View().Services.Ref("shop/web").Value.Aside
	counts := map[string]int{}
	for _, t := range r.TasksOf("web") {
		c := r.View().ServiceSpec(t.Spec).Main()
		name := strings.TrimPrefix(r.View().Reports.Ref(t.ID).Value.Images["web"], "sha256:") + "/" + c.Secrets[0].Ref
		if slices.Contains(aside, t.Spec) {
			name = "idle " + name
		}
		counts[name]++
	}
	var parts []string
	for _, name := range state.Keys(counts) {
		parts = append(parts, fmt.Sprint(counts[name], " ", name))
	}
	return strings.Join(parts, ", ")
}

func expectVersions(r *world.Shop, want string) {
	r.T.Helper()
	if got := versionsOf(r); got != want {
		r.T.Fatalf("web has %q, want %q\n%s%s", got, want, r.Do("status", ""), r.Do("tasks", ""))
	}
}

// promoteAll ends the steps of a rollout that awaits promotion.
func promoteAll(r *world.Shop) {
	r.T.Helper()
	r.Do("promote shop/web", "")
	r.SettleFor(11*time.Minute, false)
	r.Expect("")
}

// loseNodeHalfway continues until a new task of web has been created, and then loses its node.
func loseNodeHalfway(r *world.Shop) {
	r.T.Helper()
	before := r.View().Services.Ref("shop/web").Value.Gen
	for range 20 {
		r.Propose(r.Decide())
		r.Nodes()
		if r.View().Services.Ref("shop/web").Value.Gen > before {
			r.LoseNodeOf("web")
			return
		}
	}
	r.T.Fatalf("no task was created:\n%s", r.Do("status", ""))
}

// Each kind of change that skips the steps is tried with a good and a broken version, and with a node lost halfway.
func TestChangesThatSkipSteps(t *testing.T) {
	changes := map[string]struct {
		begin     func(r *world.Shop, steps string, isBroken bool)
		good, old string
	}{
		"refresh": {func(r *world.Shop, _ string, isBroken bool) {
			r.Refresh("", map[bool]string{false: "v2", true: "crashes-web"}[isBroken])
		}, "3 v2/1", "3 ends:main/1"},
		"secret": {func(r *world.Shop, steps string, isBroken bool) {
			r.Do("commit c2", steppedShop(steps, "ends:main", map[bool]string{false: "2", true: "bad"}[isBroken]))
		}, "3 ends:main/2", "3 ends:main/1"},
		"rollback": {func(r *world.Shop, steps string, isBroken bool) {
			if isBroken { // the earlier version no longer starts
				spec := r.TasksOf("web")[0].Spec
				defer r.Put(state.Set(spec+"/web/shop", state.Image{Digest: "sha256:crashes-web"}))
			}
			r.Deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			promoteAll(r)
			r.RollBack("")
		}, "3 ends:main/1", "3 ends:2/1"},
	}
	for kind, steps := range steppedRollouts {
		for name, c := range changes {
			for _, course := range []string{"good", "broken", "good, node lost", "broken, node lost"} {
				t.Run(kind+"/"+name+"/"+course, func(t *testing.T) {
					r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
					isBroken := strings.HasPrefix(course, "broken")
					c.begin(r, steps, isBroken)
					if strings.HasSuffix(course, "lost") {
						loseNodeHalfway(r)
					}
					if isBroken {
						r.Expect("shop RolledBack")
						expectVersions(r, c.old)
					} else {
						r.Expect("")
						expectVersions(r, c.good)
					}
				})
			}
		}
	}
}

func TestBlueGreenWithoutStepsSwitchesAtOnce(t *testing.T) {
	r := world.NewShop(t, steppedShop(steppedRollouts["blue-green"], "ends:main", "1"))
	r.Refresh("", "v2")
	for step := 0; r.Failures() != ""; step++ {
		if p := r.Decide(); p.Empty() {
			r.Do("advance 1s", "")
		} else {
			r.Propose(p)
		}
		r.Nodes()
		serving := slices.DeleteFunc(strings.Split(versionsOf(r), ", "), func(v string) bool { return strings.Contains(v, "idle") })
		if len(serving) != 1 || !strings.HasPrefix(serving[0], "3 ") || step > 100 {
			t.Fatalf("web has %s after %d steps", versionsOf(r), step)
		}
	}
	expectVersions(r, "3 v2/1")
}

func TestChangesThatRunSteps(t *testing.T) {
	waiting := map[string]string{"canary": "2 ends:main/1, 1 v2/1", "blue-green": "3 ends:main/1, 3 idle v2/1"}
	for kind, steps := range steppedRollouts {
		for name, begin := range map[string]func(r *world.Shop, digest string){
			"refresh --canary": func(r *world.Shop, digest string) {
				r.RefreshWith(images.Request{IsCanary: true}, "", digest)
			},
			"commit": func(r *world.Shop, digest string) {
				r.Do("tag ends:2 "+digest, "")
				r.Do("commit c2", steppedShop(steps, map[string]string{"v2": "ends:2", "crashes-web": "crash:2"}[digest], "1"))
			},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
				begin(r, "crashes-web")
				r.Expect("shop RolledBack")
				expectVersions(r, "3 ends:main/1")
				begin(r, "v2")
				loseNodeHalfway(r)
				r.Expect("shop open")
				expectVersions(r, waiting[kind])
				promoteAll(r)
				expectVersions(r, "3 v2/1")
			})
		}
	}
}

func TestRefreshDuringStepsPromotesNothing(t *testing.T) {
	for name, begin := range map[string]func(*world.Shop){
		"of a commit": func(r *world.Shop) {
			r.Do("commit c2", steppedShop("canary=1,promote env.A=1", "ends:main", "1"))
		},
		"of a refresh": func(r *world.Shop) { r.RefreshWith(images.Request{IsCanary: true}, "", "v2") },
	} {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, steppedShop("canary=1,promote", "ends:main", "1"))
			begin(r)
			r.Expect("shop open")
			r.ExpectText(r.Refresh("", "v3"), "only in the version that is being tried")
			r.Expect("shop open")
			expectVersions(r, "2 ends:main/1, 1 v3/1")
		})
	}
}

func TestSecretDuringStepsReachesBothVersions(t *testing.T) {
	rotated := map[string]string{"canary": "1 ends:2/2, 2 ends:main/2", "blue-green": "3 ends:main/2, 3 idle ends:2/2"}
	for kind, steps := range steppedRollouts {
		begin := func(t *testing.T) *world.Shop {
			r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
			r.Do("tag ends:main moved", "")
			r.Deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			return r
		}
		for name, end := range map[string]func(*world.Shop){
			"promote": func(r *world.Shop) {
				promoteAll(r)
				expectVersions(r, "3 ends:2/2")
			},
			"abort": func(r *world.Shop) {
				r.Do("abort shop/web", "")
				r.Expect("shop RolledBack")
				expectVersions(r, "3 ends:main/2")
			},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				r := begin(t)
				r.Do("commit c3", steppedShop(steps, "ends:2", "2"))
				loseNodeHalfway(r)
				r.Expect("shop open")
				expectVersions(r, rotated[kind])
				end(r)
			})
		}
		t.Run(kind+"/paused", func(t *testing.T) {
			r := begin(t)
			r.Do("pause shop/web", "")
			r.Deploy(steppedShop(steps, "ends:2", "2"), "shop open")
			expectVersions(r, rotated[kind])
		})
		t.Run(kind+"/broken", func(t *testing.T) {
			r := begin(t)
			r.Do("commit c3", steppedShop(steps, "ends:2", "bad"))
			r.SettleFor(10*time.Minute, false)
			r.Expect("shop RolledBack")
			expectVersions(r, "3 ends:main/1")
		})
	}
}

func TestSecretAfterThePromotionNeedsNoOther(t *testing.T) {
	for kind, steps := range steppedRollouts {
		t.Run(kind, func(t *testing.T) {
			r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
			r.Deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			r.Do("promote shop/web", "")
			r.Do("settle for=1s", "")
			r.Deploy(steppedShop(steps, "ends:2", "2"), "")
			expectVersions(r, "3 ends:2/2")
		})
	}
}

func TestSecretTakesNoNewImagePastTheSteps(t *testing.T) {
	const steps = "canary=1,promote pull=always"
	r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
	r.Do("tag ends:main v2", "")
	r.Deploy(steppedShop(steps, "ends:main", "2"), "")
	expectVersions(r, "3 ends:main/2")
}

func TestEndOfACanaryKeepsARotationForTheWholeStack(t *testing.T) {
	shop := func(setting, secret string) string {
		return "shop rollback=stack\n  web ends:main replicas=3 canary=1,promote secret=db@" + secret + setting +
			"\n  api ends:main secret=db@" + secret + setting + "\n  worker ends:main secret=db@" + secret
	}
	for name, end := range map[string]func(*world.Shop){
		"abort": func(r *world.Shop) {
			r.Do("abort shop/web", "")
			r.Expect("shop RolledBack")
			r.Deploy(shop("", "2"), "")
		},
		"rollback": func(r *world.Shop) {
			r.RollBack("")
			r.Expect("")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, shop("", "1"))
			r.Deploy(shop(" env.A=1", "1"), "shop open")
			r.Deploy(shop(" env.A=1", "2"), "shop open")
			worker := r.TasksOf("worker")[0].ID
			end(r)
			for _, service := range []string{"web", "api", "worker"} {
				for _, task := range r.TasksOf(service) {
					if c := r.View().ServiceSpec(task.Spec).Main(); c.Secrets[0].Ref != "2" || c.Env["A"] != "" {
						t.Errorf("%s has the secret %s and the variables %v", task.ID, c.Secrets[0].Ref, c.Env)
					}
				}
			}
			if id := r.TasksOf("worker")[0].ID; id != worker {
				t.Errorf("%s has replaced %s", id, worker)
			}
		})
	}
}

func TestCorrectedSecretReachesBothVersions(t *testing.T) {
	const steps = "canary=1,promote"
	r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
	r.Do("commit c2", steppedShop(steps, "ends:2", "1"))
	r.Expect("shop open")
	r.Do("commit c2", steppedShop(steps, "ends:2", "bad"))
	r.Propose(r.Decide())
	if status := r.Do("status", ""); strings.Contains(status, "promote") {
		t.Errorf("a promotion is advised before the tasks have the value:\n%s", status)
	}
	r.Expect("shop RolledBack")
	r.ExpectText(r.Do("status", ""), "a new value of db")
	r.Do("commit c2", steppedShop(steps, "ends:2", "2"))
	r.Expect("shop open")
	expectVersions(r, "1 ends:2/2, 2 ends:main/2")
}

func TestSecretBringsNoAbortedVersionBack(t *testing.T) {
	for kind, steps := range steppedRollouts {
		t.Run(kind, func(t *testing.T) {
			r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
			r.Deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			r.Do("abort shop/web", "")
			r.Expect("shop RolledBack")
			r.Deploy(steppedShop(steps, "ends:2", "2"), "")
			expectVersions(r, "3 ends:main/2")
			r.Deploy(steppedShop(steps, "ends:2", "bad"), "shop Stalled")
			r.Deploy(steppedShop(steps, "ends:2", "3"), "")
			expectVersions(r, "3 ends:main/3")
			r.Do("retry shop", "")
			r.Expect("shop open")
			promoteAll(r)
			expectVersions(r, "3 ends:2/3")
		})
	}
}

func TestFailureDuringKeepReturnsToTheVersionThatServes(t *testing.T) {
	const steps = "blue-green=0s,10m"
	r := world.NewShop(t, steppedShop(steps, "ends:1", "1"))
	r.Deploy(steppedShop(steps, "ends:main", "1"), "shop open")
	expectVersions(r, "3 ends:main/1, 3 idle ends:1/1")
	r.Deploy(steppedShop(steps, "crash:3", "1"), "shop RolledBack")
	expectVersions(r, "3 ends:main/1")
}

func TestRefreshDuringKeepSkipsTheSteps(t *testing.T) {
	const steps = "blue-green=0s,10m"
	r := world.NewShop(t, steppedShop(steps, "ends:1", "1"))
	r.Deploy(steppedShop(steps, "ends:main", "1"), "shop open")
	r.Refresh("", "v2")
	r.Expect("")
	expectVersions(r, "3 v2/1")
}

func TestFirstVersionThatNeverAnsweredGetsNoCanary(t *testing.T) {
	const stack = "shop\n  web on-80:1 replicas=2 route=80 canary=1,promote"
	r := world.NewShop(t, "")
	r.Checker = &sites.Checker{}
	r.Deploy(stack+" env.ANSWER=500", "shop Stalled")
	r.Deploy(stack, "")
}

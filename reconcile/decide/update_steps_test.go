package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// hasBadSecret reports whether a task has a secret whose value makes it crash.
func (w *world) hasBadSecret(t *state.Task) bool {
	return slices.ContainsFunc(w.view().ServiceSpec(t.Spec).Main().Secrets, func(use manifest.SecretUse) bool { return use.Ref == "bad" })
}

var steppedRollouts = map[string]string{"canary": "canary=1,promote", "blue-green": "blue-green=promote,10m"}

func steppedShop(steps, image, secret string) string {
	return fmt.Sprintf("shop\n  web %s replicas=3 order=start-first secret=db@%s %s", image, secret, steps)
}

// versions counts the tasks of web that get traffic by image, digest and secret, and then those that get none.
func (r *releaseWorld) versions() string {
	aside := r.view().Services.Ref("shop/web").Value.Aside
	counts := map[string]int{}
	for _, t := range r.tasksOf("web") {
		c := r.view().ServiceSpec(t.Spec).Main()
		name := strings.TrimPrefix(r.view().Reports.Ref(t.ID).Value.Images["web"], "sha256:") + "/" + c.Secrets[0].Ref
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

func (r *releaseWorld) expectVersions(want string) {
	r.t.Helper()
	if got := r.versions(); got != want {
		r.t.Fatalf("web has %q, want %q\n%s%s", got, want, r.do("status", ""), r.do("tasks", ""))
	}
}

// promoteAll ends the steps of a rollout that awaits promotion.
func (r *releaseWorld) promoteAll() {
	r.t.Helper()
	r.do("promote shop/web", "")
	r.settleFor(11*time.Minute, false)
	r.expect("")
}

// loseNodeHalfway continues until a new task of web has been created, and then loses its node.
func (r *releaseWorld) loseNodeHalfway() {
	r.t.Helper()
	before := r.view().Services.Ref("shop/web").Value.Gen
	for range 20 {
		r.propose(r.decide())
		r.nodes()
		if r.view().Services.Ref("shop/web").Value.Gen > before {
			r.loseNodeOf("web")
			return
		}
	}
	r.t.Fatalf("no task was created:\n%s", r.do("status", ""))
}

// Each kind of change that skips the steps is tried with a good and a broken version, and with a node lost halfway.
func TestChangesThatSkipSteps(t *testing.T) {
	changes := map[string]struct {
		begin     func(r *releaseWorld, steps string, isBroken bool)
		good, old string
	}{
		"refresh": {func(r *releaseWorld, _ string, isBroken bool) {
			r.refresh("", map[bool]string{false: "v2", true: "crashes-web"}[isBroken])
		}, "3 v2/1", "3 ends:main/1"},
		"secret": {func(r *releaseWorld, steps string, isBroken bool) {
			r.do("commit c2", steppedShop(steps, "ends:main", map[bool]string{false: "2", true: "bad"}[isBroken]))
		}, "3 ends:main/2", "3 ends:main/1"},
		"rollback": {func(r *releaseWorld, steps string, isBroken bool) {
			if isBroken { // the earlier version no longer starts
				spec := r.tasksOf("web")[0].Spec
				defer r.put(state.Set(spec+"/web/shop", state.Image{Digest: "sha256:crashes-web"}))
			}
			r.deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			r.promoteAll()
			r.rollBack("")
		}, "3 ends:main/1", "3 ends:2/1"},
	}
	for kind, steps := range steppedRollouts {
		for name, c := range changes {
			for _, course := range []string{"good", "broken", "good, node lost", "broken, node lost"} {
				t.Run(kind+"/"+name+"/"+course, func(t *testing.T) {
					r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
					isBroken := strings.HasPrefix(course, "broken")
					c.begin(r, steps, isBroken)
					if strings.HasSuffix(course, "lost") {
						r.loseNodeHalfway()
					}
					if isBroken {
						r.expect("shop RolledBack")
						r.expectVersions(c.old)
					} else {
						r.expect("")
						r.expectVersions(c.good)
					}
				})
			}
		}
	}
}

func TestBlueGreenWithoutStepsSwitchesAtOnce(t *testing.T) {
	r := newReleaseWorld(t, steppedShop(steppedRollouts["blue-green"], "ends:main", "1"))
	r.refresh("", "v2")
	for step := 0; r.failures() != ""; step++ {
		if p := r.decide(); p.Empty() {
			r.do("advance 1s", "")
		} else {
			r.propose(p)
		}
		r.nodes()
		serving := slices.DeleteFunc(strings.Split(r.versions(), ", "), func(v string) bool { return strings.Contains(v, "idle") })
		if len(serving) != 1 || !strings.HasPrefix(serving[0], "3 ") || step > 100 {
			t.Fatalf("web has %s after %d steps", r.versions(), step)
		}
	}
	r.expectVersions("3 v2/1")
}

func TestChangesThatRunSteps(t *testing.T) {
	waiting := map[string]string{"canary": "2 ends:main/1, 1 v2/1", "blue-green": "3 ends:main/1, 3 idle v2/1"}
	for kind, steps := range steppedRollouts {
		for name, begin := range map[string]func(r *releaseWorld, digest string){
			"refresh --canary": func(r *releaseWorld, digest string) {
				r.refreshWith(images.Request{IsCanary: true}, "", digest)
			},
			"commit": func(r *releaseWorld, digest string) {
				r.do("tag ends:2 "+digest, "")
				r.do("commit c2", steppedShop(steps, map[string]string{"v2": "ends:2", "crashes-web": "crash:2"}[digest], "1"))
			},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
				begin(r, "crashes-web")
				r.expect("shop RolledBack")
				r.expectVersions("3 ends:main/1")
				begin(r, "v2")
				r.loseNodeHalfway()
				r.expect("shop open")
				r.expectVersions(waiting[kind])
				r.promoteAll()
				r.expectVersions("3 v2/1")
			})
		}
	}
}

func TestRefreshDuringStepsPromotesNothing(t *testing.T) {
	for name, begin := range map[string]func(*releaseWorld){
		"of a commit": func(r *releaseWorld) {
			r.do("commit c2", steppedShop("canary=1,promote env.A=1", "ends:main", "1"))
		},
		"of a refresh": func(r *releaseWorld) { r.refreshWith(images.Request{IsCanary: true}, "", "v2") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, steppedShop("canary=1,promote", "ends:main", "1"))
			begin(r)
			r.expect("shop open")
			r.expectText(r.refresh("", "v3"), "only in the version that is being tried")
			r.expect("shop open")
			r.expectVersions("2 ends:main/1, 1 v3/1")
		})
	}
}

func TestSecretDuringStepsReachesBothVersions(t *testing.T) {
	rotated := map[string]string{"canary": "1 ends:2/2, 2 ends:main/2", "blue-green": "3 ends:main/2, 3 idle ends:2/2"}
	for kind, steps := range steppedRollouts {
		begin := func(t *testing.T) *releaseWorld {
			r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
			r.do("tag ends:main moved", "")
			r.deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			return r
		}
		for name, end := range map[string]func(*releaseWorld){
			"promote": func(r *releaseWorld) {
				r.promoteAll()
				r.expectVersions("3 ends:2/2")
			},
			"abort": func(r *releaseWorld) {
				r.do("abort shop/web", "")
				r.expect("shop RolledBack")
				r.expectVersions("3 ends:main/2")
			},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				r := begin(t)
				r.do("commit c3", steppedShop(steps, "ends:2", "2"))
				r.loseNodeHalfway()
				r.expect("shop open")
				r.expectVersions(rotated[kind])
				end(r)
			})
		}
		t.Run(kind+"/paused", func(t *testing.T) {
			r := begin(t)
			r.do("pause shop/web", "")
			r.deploy(steppedShop(steps, "ends:2", "2"), "shop open")
			r.expectVersions(rotated[kind])
		})
		t.Run(kind+"/broken", func(t *testing.T) {
			r := begin(t)
			r.do("commit c3", steppedShop(steps, "ends:2", "bad"))
			r.settleFor(10*time.Minute, false)
			r.expect("shop RolledBack")
			r.expectVersions("3 ends:main/1")
		})
	}
}

func TestSecretAfterThePromotionNeedsNoOther(t *testing.T) {
	for kind, steps := range steppedRollouts {
		t.Run(kind, func(t *testing.T) {
			r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
			r.deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			r.do("promote shop/web", "")
			r.do("settle for=1s", "")
			r.deploy(steppedShop(steps, "ends:2", "2"), "")
			r.expectVersions("3 ends:2/2")
		})
	}
}

func TestSecretTakesNoNewImagePastTheSteps(t *testing.T) {
	const steps = "canary=1,promote pull=always"
	r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
	r.do("tag ends:main v2", "")
	r.deploy(steppedShop(steps, "ends:main", "2"), "")
	r.expectVersions("3 ends:main/2")
}

func TestEndOfACanaryKeepsARotationForTheWholeStack(t *testing.T) {
	shop := func(setting, secret string) string {
		return "shop rollback=stack\n  web ends:main replicas=3 canary=1,promote secret=db@" + secret + setting +
			"\n  api ends:main secret=db@" + secret + setting + "\n  worker ends:main secret=db@" + secret
	}
	for name, end := range map[string]func(*releaseWorld){
		"abort": func(r *releaseWorld) {
			r.do("abort shop/web", "")
			r.expect("shop RolledBack")
			r.deploy(shop("", "2"), "")
		},
		"rollback": func(r *releaseWorld) {
			r.rollBack("")
			r.expect("")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, shop("", "1"))
			r.deploy(shop(" env.A=1", "1"), "shop open")
			r.deploy(shop(" env.A=1", "2"), "shop open")
			worker := r.tasksOf("worker")[0].ID
			end(r)
			for _, service := range []string{"web", "api", "worker"} {
				for _, task := range r.tasksOf(service) {
					if c := r.view().ServiceSpec(task.Spec).Main(); c.Secrets[0].Ref != "2" || c.Env["A"] != "" {
						t.Errorf("%s has the secret %s and the variables %v", task.ID, c.Secrets[0].Ref, c.Env)
					}
				}
			}
			if id := r.tasksOf("worker")[0].ID; id != worker {
				t.Errorf("%s has replaced %s", id, worker)
			}
		})
	}
}

func TestCorrectedSecretReachesBothVersions(t *testing.T) {
	const steps = "canary=1,promote"
	r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
	r.do("commit c2", steppedShop(steps, "ends:2", "1"))
	r.expect("shop open")
	r.do("commit c2", steppedShop(steps, "ends:2", "bad"))
	r.propose(r.decide())
	if status := r.do("status", ""); strings.Contains(status, "promote") {
		t.Errorf("a promotion is advised before the tasks have the value:\n%s", status)
	}
	r.expect("shop RolledBack")
	r.expectText(r.do("status", ""), "a new value of db")
	r.do("commit c2", steppedShop(steps, "ends:2", "2"))
	r.expect("shop open")
	r.expectVersions("1 ends:2/2, 2 ends:main/2")
}

func TestSecretBringsNoAbortedVersionBack(t *testing.T) {
	for kind, steps := range steppedRollouts {
		t.Run(kind, func(t *testing.T) {
			r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
			r.deploy(steppedShop(steps, "ends:2", "1"), "shop open")
			r.do("abort shop/web", "")
			r.expect("shop RolledBack")
			r.deploy(steppedShop(steps, "ends:2", "2"), "")
			r.expectVersions("3 ends:main/2")
			r.deploy(steppedShop(steps, "ends:2", "bad"), "shop Stalled")
			r.deploy(steppedShop(steps, "ends:2", "3"), "")
			r.expectVersions("3 ends:main/3")
			r.do("retry shop", "")
			r.expect("shop open")
			r.promoteAll()
			r.expectVersions("3 ends:2/3")
		})
	}
}

func TestFailureDuringKeepReturnsToTheVersionThatServes(t *testing.T) {
	const steps = "blue-green=0s,10m"
	r := newReleaseWorld(t, steppedShop(steps, "ends:1", "1"))
	r.deploy(steppedShop(steps, "ends:main", "1"), "shop open")
	r.expectVersions("3 ends:main/1, 3 idle ends:1/1")
	r.deploy(steppedShop(steps, "crash:3", "1"), "shop RolledBack")
	r.expectVersions("3 ends:main/1")
}

func TestRefreshDuringKeepSkipsTheSteps(t *testing.T) {
	const steps = "blue-green=0s,10m"
	r := newReleaseWorld(t, steppedShop(steps, "ends:1", "1"))
	r.deploy(steppedShop(steps, "ends:main", "1"), "shop open")
	r.refresh("", "v2")
	r.expect("")
	r.expectVersions("3 v2/1")
}

func TestFirstVersionThatNeverAnsweredGetsNoCanary(t *testing.T) {
	const stack = "shop\n  web on-80:1 replicas=2 route=80 canary=1,promote"
	r := newReleaseWorld(t, "")
	r.checker = &sites.Checker{}
	r.deploy(stack+" env.ANSWER=500", "shop Stalled")
	r.deploy(stack, "")
}

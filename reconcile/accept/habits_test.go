package accept_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// application is a cluster with the single service app/web.
type application struct {
	*world.World
	do func(line, input string) string
}

func newApplication(t *testing.T, service string) application {
	w, run := world.ThreeNodes(t)
	w.Checker = &sites.Checker{}
	a := application{w, run}
	a.deploy("c1", service, 2*time.Minute)
	return a
}

func (a application) pass(span time.Duration) {
	for end := a.Now.Add(span); a.Now.Before(end); a.Now = a.Now.Add(time.Second) {
		a.SettleFor(time.Second, false)
	}
}

func (a application) deploy(commit, service string, span time.Duration) {
	a.do("commit "+commit, "app\n  web "+service)
	a.pass(span)
}

// want compares the outcome, whether the service counts as ready and has its ports, and its finding.
func (a application) want(want string) {
	a.T.Helper()
	status, _ := status.OfStack(a.View(), "app")
	got := string(status.Outcome.Kind)
	if status.Services[0].Ready > 0 {
		got += " ready"
	}
	all := endpoints.Publish(a.View(), endpoints.Services(a.View(), endpoints.Observer{}), "n1")
	if len(all) > 0 && len(all[0].Backends) > 0 {
		got += " published"
	}
	if got = strings.TrimSpace(got + " " + status.Services[0].Down.ID); got != want {
		a.T.Fatalf("got %q, want %q:\n%s%+v", got, want, a.do("status", ""), status.Sites)
	}
}

func TestCheckThatFailedBeforeDecidesNothing(t *testing.T) {
	for _, service := range []string{
		"on-80:1 port=81:80", "on-80:1 port=81:80 order=start-first", "on-80:1 port=81:80 volume=data", "on-8097:1 port=81:8097",
	} {
		t.Run(service, func(t *testing.T) {
			const warned = "Deployed ready published task.unhealthy"
			a := newApplication(t, service)
			a.Unready = "app/web"
			a.pass(time.Second)
			a.want(warned)
			a.deploy("c2", strings.Replace(service, ":1", ":2", 1), 10*time.Second)
			a.want(warned)
			a.do("restart app/web", "")
			a.pass(6 * time.Minute)
			a.want(warned)
			a.Unready = ""
			a.pass(time.Second)
			a.want("Deployed ready published")
			a.deploy("c3", strings.Replace(service, ":1", ":2 env.CHECK=fails", 1), 6*time.Minute)
			a.want("RolledBack ready published")
		})
	}
}

func TestSitesAndPortsDecideInPlaceOfAFailedCheck(t *testing.T) {
	for _, bad := range []string{"on-80:2 env.ANSWER=500", "on-90:2", "on-80:2 check=true deadline=20s"} {
		a := newApplication(t, "on-80:1 port=81:80")
		a.Unready = "app/web"
		a.pass(time.Second)
		a.deploy("c2", bad+" port=81:80", 40*time.Second)
		a.want("RolledBack ready published task.unhealthy")
	}
}

func TestFailedCheckHidesNoOutage(t *testing.T) {
	a := newApplication(t, "on-80:1 port=81:80")
	a.Unready = "app/web"
	a.pass(time.Minute)
	a.SetAnswer(state.AnswerTimeout, "app/web")
	a.pass(20 * time.Second)
	a.want("Deployed published")

	a = newApplication(t, "on-80:1 port=81:80 route=80") // the route answers 503
	a.Unready = "app/web"
	a.pass(time.Minute)
	a.want("Deployed published")
}

func TestBumpThatBreaksACheckServesAndFails(t *testing.T) {
	const rest = " port=81:80 volume=data env.CHECK=fails"
	a := newApplication(t, "on-80:1 port=81:80 volume=data")
	a.SetAnswer("200", "app/web")
	a.deploy("c2", "on-80:2"+rest, 5*time.Second)
	a.want("published")
	a.pass(6 * time.Minute)
	a.want("Stalled ready published task.unhealthy")
	a.deploy("c3", "on-80:3"+rest, 6*time.Minute)
	a.want("Stalled ready published task.unhealthy")
}

func TestStartingTaskGetsNoPortWithoutAnAnswer(t *testing.T) {
	a := newApplication(t, "on-80:1 port=81:80")
	a.deploy("c2", "on-80:1 port=81:80 env.CHECK=fails env.ANSWER=500", time.Minute)
	a.want("")
}

func TestPortWithoutASiteOpensWhileTheCheckIsPending(t *testing.T) {
	a := newApplication(t, "on-5432:1 port=81:5432")
	a.deploy("c2", "on-5432:1 port=81:5432 env.CHECK=fails", time.Minute)
	a.want("published")
}

func TestPortThatClosesBetweenDeploymentsIsAWarning(t *testing.T) {
	const ports = " port=81:80 port=3000:3000"
	a := newApplication(t, "on-80-3000:1"+ports)
	a.deploy("c2", "on-80:2"+ports, 6*time.Minute)
	a.want("RolledBack ready published")
	a.deploy("c3", "on-80-3000:1"+ports, time.Minute)
	a.Sockets = map[string]string{"app/web": "on-80"}
	a.pass(time.Minute)
	a.want("Deployed ready published port.unused")
	a.do("restart app/web", "")
	a.pass(6 * time.Minute)
	a.want("Deployed ready published port.unused")
	a.deploy("c4", "on-80:3"+ports, time.Minute)
	a.want("Deployed ready published port.unused")
	changes, _ := operate.AcceptAnswers(a.View(), "app")
	a.Put(changes...)
	a.deploy("c5", "on-80:4"+ports, time.Minute)
	a.want("Deployed ready published")
	a.Sockets["app/web"] = "on-90"
	a.pass(time.Minute)
	a.want("Deployed ready published port.closed")
}

func TestImageChecksRestartUntilAnUpgradedStackChanges(t *testing.T) {
	w := world.Judged(t, "shop\n  web web:1")
	stored, _ := w.View().Stacks.Get("shop")
	stored.Value.SparesUnhealthy = false
	w.Put(state.Set("shop", stored.Value))
	for _, c := range []struct {
		image    string
		isStored bool
	}{{"web:1", false}, {"web:2", true}, {"web:2", true}} {
		in := world.Intake(t, "one", "c"+c.image[4:], "shop\n  web "+c.image)
		in.Bundle.Stacks[0].Services[0].RestartUnhealthy = true
		in.Bundle = accept.CarryOver(w.View(), in.Bundle)
		w.Accept(in)
		spares := w.View().Stacks.Ref("shop").Value.SparesUnhealthy
		if isStored := in.Bundle.Stacks[0].Services[0].RestartUnhealthy; isStored != c.isStored || spares != c.isStored {
			t.Errorf("%+v: the key is stored: %t; the new default applies: %t", c, isStored, spares)
		}
	}
}

func TestWhichChecksRestart(t *testing.T) {
	type task = converge.Assignment
	for name, edit := range map[string]func(*task){
		"inherited":             func(*task) {},
		"inherited with timing": func(a *task) { a.Spec.Main().Health = &manifest.Health{Retries: 9} },
		"written":               func(a *task) { a.Spec.Main().Health = &manifest.Health{Test: []string{"CMD", "true"}} },
		"probe":                 func(a *task) { a.Spec.Main().Probe = &manifest.Probe{} },
		"explicit":              func(a *task) { a.Spec.RestartUnhealthy = true },
		"replicas":              func(a *task) { a.Spec.Replicas = 2 },
		"global":                func(a *task) { a.Spec.Mode = manifest.Global },
		"autoscaled":            func(a *task) { a.Spec.Autoscale = &manifest.Autoscale{} },
		"upgraded":              func(a *task) { a.SparesUnhealthy = false },
	} {
		a := task{SparesUnhealthy: true, Spec: manifest.Service{Replicas: 1, Containers: make([]manifest.Container, 1)}}
		a.Spec.Restart.Condition = manifest.RestartAny
		if edit(&a); a.RestartsUnhealthy() == strings.HasPrefix(name, "inherited") {
			t.Errorf("%s: restarts: %t", name, a.RestartsUnhealthy())
		}
	}
}

func TestAdviceKeepsARolledBackVersion(t *testing.T) {
	const one, both = " port=81:80", " port=81:80 port=3000:3000"
	for _, c := range []struct{ version, advice, next string }{
		{"on-80-90:2", "remove that port", one},
		{"on-80:2", "remove that port", one},
		{"on-80-3000:2 env.ANSWER=503", "check app --accept", ""},
		{"on-80-3000:2 env.ANSWER=500", "check app --accept", ""},
	} {
		for _, order := range []string{" order=stop-first", " order=start-first"} {
			a := newApplication(t, "on-80-3000:1"+both+order)
			a.deploy("c2", c.version+both+order+" deadline=30s", time.Minute)
			a.want("RolledBack ready published")
			if why := a.View().Stacks.Ref("app").Value.Outcome.Reason; !strings.Contains(why.Cause.Keep, c.advice) {
				t.Errorf("%s%s: the advice is %q, want %q", c.version, order, why.Cause.Keep, c.advice)
			}
			if c.next == "" {
				changes, _ := operate.AcceptAnswers(a.View(), "app")
				a.Put(changes...)
				a.do("retry app/web", "")
			} else {
				a.deploy("c3", c.version+c.next+order, 0)
			}
			a.pass(time.Minute)
			a.want("Deployed ready published")
		}
	}
}

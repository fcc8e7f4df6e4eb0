package decide_test

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// runAnswersCommand runs the commands of testdata/answers:
//
//	errors STACK/SERVICE for=D [unavailable]      its tasks answer 500 or 503. Time passes for that long, or until a rollback.
//	                                              With also=STACK/SERVICE, that one fails alike
//	                                              New tasks have answered first, unless at-once
//	answers STACK/SERVICE                         its route answers again
//	listen TASK PORTS                             the task now listens on these ports, written as in an image's name
//	unready [TASK]                                the task fails its readiness check from now on; without one, none does
//	kills TASK N                                  processes of the task were killed for memory
//	down                                          lists what clients cannot reach
//
// `commit` also takes route=(SERVICE,PORT) and unchecked=SERVICE.
func (w *world) runAnswersCommand(d *datadriven.TestData, arg func(int) string) {
	switch d.Cmd {
	case "errors":
		var text string
		d.ScanArgs(w.t, "for", &text)
		span, err := time.ParseDuration(text)
		if err != nil {
			w.t.Fatal(err)
		}
		if d.HasArg("at-once") {
			w.now = w.now.Add(time.Millisecond)
			w.checkSites() // for the answers from before
			w.checkSites()
		} else {
			w.settleFor(10*time.Millisecond, false)
		}
		var also string
		d.MaybeScanArgs(w.t, "also", &also)
		w.setAnswer(map[bool]state.SiteAnswer{false: "500", true: "503"}[d.HasArg("unavailable")], arg(0), also)
		w.checker.Demand("", w.now) // as the errors of clients would
		stack, _, _ := strings.Cut(arg(0), "/")
		started := func() time.Time { return w.view().Stacks.Ref(stack).Value.Outcome.Started }
		lasted := time.Duration(0)
		for first := started(); lasted < span && started().Equal(first); lasted += time.Second {
			w.settleFor(time.Second, false)
		}
		w.say("the errors lasted %s", lasted)
	case "answers":
		w.setAnswer("200", arg(0))
		w.checker.Demand("", w.now)
		w.settleFor(10*time.Millisecond, false)
	case "listen":
		w.sockets = map[string]string{arg(0): arg(1)}
	case "unready":
		w.unready = ""
		if len(d.CmdArgs) > 0 {
			w.unready = arg(0)
		}
	case "kills":
		n, _ := strconv.Atoi(arg(1))
		w.kills = map[string]int{arg(0): n}
	case "down":
		for _, st := range status.All(w.view()) {
			if st.Down.ID != "" {
				w.say("%s: %s", st.Name, st.Down)
			}
			for _, svc := range st.Services {
				if svc.Down.ID != "" {
					w.say("%s/%s: %s", st.Name, svc.Name, svc.Down)
				}
			}
		}
	}
}

// describeSockets reports the sockets of a task whose image is named like on-80-lo9090:1, which listens on port 80,
// and on 9090 of its loopback interface. With ex5672, the image also exposes that port. Other images report none.
func (w *world) describeSockets(r *state.Report, t state.Task) {
	name, _, _ := strings.Cut(w.image(t.Spec), ":")
	if !r.Running() || name != "on" && !strings.HasPrefix(name, "on-") {
		return
	}
	if t.ID == w.unready {
		r.Health = state.HealthStarting
	}
	if t.Key() == w.unready || w.view().ServiceSpec(t.Spec).Main().Env["CHECK"] == "fails" { // that of its image
		r.Health = state.HealthStarting
		if w.now.Sub(t.Made) >= 90*time.Second {
			r.Health = state.HealthUnhealthy
		}
	}
	r.Spec, r.Sockets, r.MemoryKills = t.Spec, &state.Sockets{}, w.kills[t.ID]
	name, exposed, hasExposed := strings.Cut(name, "-ex")
	if hasExposed {
		r.Exposed = map[string][]string{t.Service: {exposed + "/tcp"}}
	}
	for _, port := range strings.Split(cmp.Or(w.sockets[t.ID], w.sockets[t.Key()], name), "-")[1:] {
		if local, isLocal := strings.CutPrefix(port, "lo"); isLocal {
			r.Sockets.Loopback = append(r.Sockets.Loopback, local+"/tcp")
		} else {
			r.Sockets.Open = append(r.Sockets.Open, port+"/tcp")
		}
	}
	slices.Sort(r.Sockets.Open)
}

// onlyTracksDowntime reports whether a plan only updates what services record about their answers, such as
// their downtime. Such a plan is not printed.
func (w *world) onlyTracksDowntime(p plan.Plan) bool {
	const withoutAnswers = 6 // the last log format without those fields
	return len(p.Steps) == 0 && !slices.ContainsFunc(slices.Concat(p.Items...), func(c state.Change) bool {
		var next state.Service
		stored := w.view().Services.Ref(c.Key)
		if c.Table != "services" || stored == nil || json.Unmarshal(c.Object, &next) != nil {
			return true
		}
		return !state.ForFormat(&next, withoutAnswers).Equal(state.ForFormat(&stored.Value, withoutAnswers))
	})
}

func addRoutes(in *accept.Intake, args []datadriven.CmdArg) {
	for _, a := range args {
		for i := 0; i < len(in.Bundle.Stacks) && len(a.Vals) > 0; i++ {
			switch svc := in.Bundle.Stacks[i].Service(a.Vals[0]); {
			case svc != nil && a.Key == "route":
				port, _ := strconv.Atoi(a.Vals[1])
				svc.Routes = append(svc.Routes, manifest.Route{Host: svc.Name + ".test", Port: uint16(port)})
			case svc != nil && a.Key == "unchecked":
				svc.IgnoresAnswers = true
			}
		}
	}
}

func TestExitDoesNotCompleteADeploymentThatWaitsForAPort(t *testing.T) {
	w, run := threeNodes(t)
	run("commit c1", "git\n  gitea on-22-ex3000:1 port=3000:3000")
	w.settleFor(20*time.Second, false)
	run("report git/gitea.1.1 waiting exited", "")
	run("decide", "")
	run("decide", "")
	if o := w.view().Stacks.Ref("git").Value.Outcome; o.Kind != "" {
		t.Errorf("while its only task restarts, the stack is %s", o.Kind)
	}
}

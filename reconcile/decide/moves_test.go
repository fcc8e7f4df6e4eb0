package decide_test

import (
	"cmp"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

var updateGolden = flag.Bool("update", false, "rewrite moves_test.golden")

// move is a commit that gives what clients use to another service. In its revisions, OLD and NEW stand for the image
// and the settings of the service that gives and of the one that receives.
type move struct{ name, before, after string }

var moves = []move{
	{"rename a service", "shop\n web OLD port=8080:80", "shop\n site NEW port=8080:80"},
	{"rename a stack", "shop\n web OLD port=8080:80", "mall\n web NEW port=8080:80"},
	{
		"move a service",
		"shop\n a a:1\n web OLD port=8080:80\nmall\n b b:1", "shop\n a a:1\nmall\n b b:1\n web NEW port=8080:80",
	},
	{
		"move a port",
		"shop\n blue OLD port=8080:80\nmall\n green on-80:1", "shop\n blue OLD\nmall\n green NEW port=8080:80",
	},
	{"move a route", "shop\n blue OLD route=80\nmall\n green on-80:1", "shop\n blue OLD\nmall\n green NEW route=80"},
}

// TestMoves records the plan, the outcome and who serves for each move: in both update orders, with and without data,
// and with an image that works or crashes.
func TestMoves(t *testing.T) {
	var out strings.Builder
	for _, m := range moves {
		for _, order := range []string{"stop-first", "start-first"} {
			for _, data := range []string{"", "volume=data"} {
				for _, image := range []string{"on-80:2", "crash:2"} {
					fmt.Fprintf(&out, "%s, %s, %s, %s\n", m.name, order, cmp.Or(data, "no data"), image)
					settings := " order=" + order + " " + data
					fill := strings.NewReplacer("OLD", "on-80:1"+settings, "NEW", image+settings).Replace
					out.WriteString(newPlanWorld(t).recordMove(fill(m.before), fill(m.after)) + "\n")
				}
			}
		}
	}
	golden.File(t, "moves_test.golden", out.String(), *updateGolden)
}

// recordMove deploys two revisions, approves the second, and describes the result.
func (w *world) recordMove(before, after string) string {
	w.accept(w.readMove(before))
	w.settle(false)
	w.out.Reset()

	in := w.readMove(after)
	plan, err := decide.Forecast(w.view(), in, w.time())
	if err != nil {
		w.t.Fatal(err)
	}
	for _, s := range plan.Steps {
		if !s.Changes() {
			w.say("  plan:    %s %s", s.Action, s.Reason.ID)
		}
		for _, why := range s.Warnings {
			w.say("  warning: %s", why.Message)
		}
	}

	source, _ := w.view().Sources.Get("apps")
	source.Value.Approved = in.Bundle.Revision.Commit
	w.put(state.Set("apps", source.Value))
	w.propose(accept.Revision(w.view(), in))
	servers := []string{w.server()}
	observe := func() {
		if now := w.server(); now != servers[len(servers)-1] {
			servers = append(servers, now)
		}
	}
	for range 60 {
		w.now = w.now.Add(time.Second)
		w.propose(w.decide())
		observe()
		w.nodes()
		observe()
	}
	w.settle(false)
	observe()

	for _, st := range status.All(w.view()) {
		if st.Name == "shop" || st.Name == "mall" {
			w.say("  %s:    %s", st.Name, strings.TrimSpace(fmt.Sprint(st.Outcome.Kind, " ", st.Health, " ", st.Outcome.Reason.ID)))
		}
	}
	w.say("  serves:  %s", strings.Join(servers, ", then "))
	return w.out.String()
}

// readMove reads a revision in which all routes have the same host.
func (w *world) readMove(text string) accept.Intake {
	in := w.readRevision("apps", text+otherStacks)
	for _, stack := range in.Bundle.Stacks {
		for _, svc := range stack.Services {
			for i := range svc.Routes {
				svc.Routes[i].Host = "shop.test"
			}
		}
	}
	return in
}

// server returns the service that answers at the route, or else at port 8080.
func (w *world) server() string {
	observer := endpoints.Observer{Node: "n1", Reports: map[string]state.Report{}}
	for id, e := range w.view().Reports.All() {
		observer.Reports[id] = e.Value
	}
	for _, r := range routes.List(w.view(), observer, new(routes.Index).Services(w.view())) {
		if r.ShadowedBy == "" && len(endpoints.Ready(r.Service.Tasks)) > 0 {
			return r.Service.Key
		}
	}
	return cmp.Or(w.answerAt(8080), "nobody")
}

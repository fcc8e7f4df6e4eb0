package decide_test

import (
	"cmp"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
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
					out.WriteString(recordMove(world.ForPlans(t), fill(m.before), fill(m.after)) + "\n")
				}
			}
		}
	}
	golden.File(t, "moves_test.golden", out.String(), *updateGolden)
}

// recordMove deploys two revisions, approves the second, and describes the result.
func recordMove(w *world.World, before, after string) string {
	w.Accept(readMove(w, before))
	w.Settle(false)
	w.Out.Reset()

	in := readMove(w, after)
	plan, err := decide.Forecast(w.View(), in, w.Time())
	if err != nil {
		w.T.Fatal(err)
	}
	for _, s := range plan.Steps {
		if !s.Changes() {
			w.Say("  plan:    %s %s", s.Action, s.Reason.ID)
		}
		for _, why := range s.Warnings {
			w.Say("  warning: %s", why.Message)
		}
	}

	source, _ := w.View().Sources.Get("apps")
	source.Value.Approved = in.Bundle.Revision.Commit
	w.Put(state.Set("apps", source.Value))
	w.Propose(accept.Revision(w.View(), in))
	servers := []string{serverOf(w)}
	observe := func() {
		if now := serverOf(w); now != servers[len(servers)-1] {
			servers = append(servers, now)
		}
	}
	for range 60 {
		w.Now = w.Now.Add(time.Second)
		w.Propose(w.Decide())
		observe()
		w.Nodes()
		observe()
	}
	w.Settle(false)
	observe()

	for _, st := range status.All(w.View()) {
		if st.Name == "shop" || st.Name == "mall" {
			w.Say("  %s:    %s", st.Name, strings.TrimSpace(fmt.Sprint(st.Outcome.Kind, " ", st.Health, " ", st.Outcome.Reason.ID)))
		}
	}
	w.Say("  serves:  %s", strings.Join(servers, ", then "))
	return w.Out.String()
}

// readMove reads a revision in which all routes have the same host.
func readMove(w *world.World, text string) accept.Intake {
	in := w.ReadRevision("apps", text+otherStacks)
	for _, stack := range in.Bundle.Stacks {
		for _, svc := range stack.Services {
			for i := range svc.Routes {
				svc.Routes[i].Host = "shop.test"
			}
		}
	}
	return in
}

// serverOf returns the service that answers at the route, or else at port 8080.
func serverOf(w *world.World) string {
	observer := endpoints.Observer{Node: "n1", Reports: map[string]state.Report{}}
	for id, e := range w.View().Reports.All() {
		observer.Reports[id] = e.Value
	}
	for _, r := range routes.List(w.View(), observer, new(routes.Index).Services(w.View())) {
		if r.ShadowedBy == "" && len(endpoints.Ready(r.Service.Tasks)) > 0 {
			return r.Service.Key
		}
	}
	return cmp.Or(answerAt(w, 8080), "nobody")
}

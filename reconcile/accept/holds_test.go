package accept_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// heldStacks lists each held stack with its first reason.
func heldStacks(w *world.World) string {
	var held []string
	for name, e := range w.View().Stacks.All() {
		if e.Value.Wanted.IsHeld() {
			held = append(held, name+":"+e.Value.Wanted.Reasons[0].ID)
		}
	}
	return strings.Join(held, " ")
}

func approveHold(w *world.World, stack string) {
	e, _ := w.View().Stacks.Get(stack)
	e.Value.ApproveHold()
	w.Put(state.Put(stack, e.Version, e.Value))
}

func TestHoldsConcernOnlyTheirStacks(t *testing.T) {
	const (
		db       = "shop\n  web web:1\n  db db:1 volume=data"
		named    = "shop volume=data@rows\n  web web:1\n  db db:1 volume=data"
		copied   = "\ncopy volume=data@rows\n  db db:1 volume=data"
		site     = "proxy\n  nginx nginx:1 external-net=front\nshop\n  web web:1 external-net="
		redis    = "shop\n  web web:1\n  kv redis:7 volume=data"
		pg       = "shop\n  web web:1\n  db postgres:15 volume=data:/var/lib/postgresql/data"
		rabbit   = "shop\n  web web:1\n  queue rabbitmq:3 volume=data:/var/lib/rabbitmq"
		called   = "shop\n  web web:1 external-net=back env.DB_HOST=db\nstore\n  db db:1 external-net=back"
		private  = "shop\n  web web:1 external-net=back env.DB_HOST=db\n  db db:1 external-net=back"
		second   = "\ncopy\n  db db:1 external-net=back"
		twins    = "%s volume=data@%s_data\n  db db:1 volume=data\n%s volume=data@%s_data\n  db db:1 volume=data"
		writer   = "shop:data.second-writer"
		bothHeld = "copy:data.starts-empty shop:data.starts-empty"
	)
	for name, c := range map[string]struct{ before, after, want string }{
		"renamed volume":  {db, "shop\n  web web:1\n  db db:1 volume=other:/data", "shop:data.starts-empty"},
		"moved service":   {db, "shop\n  web web:1\ncopy\n  db db:1 volume=data", bothHeld},
		"renamed stack":   {db, "store\n  web web:1\n  db db:1 volume=data", "shop:stack.renamed store:stack.renamed"},
		"without pruning": {db, "settings prune=off\ncopy\n  db db:1 volume=data", bothHeld},
		"base image":      {"vpn\n  wg debian:12 volume=data", "status\n  web debian:12", ""},
		"data image":      {"one\n  kv kv:1 anonymous=/data", "two\n  cache kv:1", "one:data.starts-empty two:data.starts-empty"},

		"swapped volumes": {db + " volume=cache", "shop\n  web web:1\n  db db:1 volume=cache:/data volume=data:/cache", "shop:data.starts-empty"},
		"new PGDATA":      {pg, pg + " env.PGDATA=/var/lib/postgresql/data/pgdata", "shop:data.starts-empty"},
		"new node name":   {rabbit, rabbit + " env.RABBITMQ_NODENAME=rabbit@mq", "shop:data.starts-empty"},
		"same node name":  {rabbit, rabbit + " env.RABBITMQ_NODENAME=rabbit@queue-1", ""},
		"default PGDATA":  {pg, pg + " env.PGDATA=/var/lib/postgresql/data/", ""},
		"moved PGDATA":    {pg, "shop\n  web web:1\n  db postgres:15 volume=data:/pg env.PGDATA=/pg", ""},
		"two renames":     {fmt.Sprintf(twins, "a1", "a1", "b1", "b1"), fmt.Sprintf(twins, "a2", "a1", "b2", "b1"), ""},

		"called name":           {called, called + second, "copy:name.takeover"},
		"uncalled name":         {called, called + "\ncopy\n  web web:1 external-net=back", ""},
		"name of its own stack": {private, private + second, ""},
		"moved name":            {called, "shop\n  web web:1 external-net=back env.DB_HOST=db" + second, ""},

		"replica of a database": {redis, redis + "\n  replica redis:7 volume=data command=--replicaof,kv,6379", writer},
		"copy in a shell":       {redis, redis + "\n  kv2 redis:7 volume=data command=sh,-c,exec,redis-server,--save,no", writer},
		"copy at another path":  {pg, pg + "\n  db2 postgres:15 volume=data:/pg env.PGDATA=/pg", writer},
		"client of a database":  {pg, pg + "\n  dump postgres:15 volume=data:/pg command=pg_dump,-U,postgres", ""},

		"copied service":         {db, db + "\n  db2 db:2 volume=data port=5433:5432", writer},
		"copy with options":      {db, db + "\n  db2 db:1 volume=data command=db-server", writer},
		"copy and rename":        {db, "shop\n  web web:1\n  db1 db:1 volume=data\n  db2 db:1 volume=data", writer},
		"copy and another image": {db, "shop\n  web web:1\n  db pg:1 volume=data\n  db2 pg:1 volume=data", writer},
		"copied stack":           {named, named + copied, "copy:data.second-writer"},
		"copy is scaled up":      {db + "\n  db2 db:1 volume=data replicas=0", db + "\n  db2 db:1 volume=data", writer},
		"from 0 to 2":            {db + " replicas=0", db + " replicas=2", writer},
		"from 2 to 3":            {db + " replicas=2", db + " replicas=3", ""},
		"sidecar":                {db, db + "\n  exporter other:1 volume=data", ""},
		"backup container":       {db, db + "\n  backup db:1 volume=data command=dump", ""},
		"reader":                 {db, db + "\n  db2 db:1 volume=data:/data:ro", ""},
		"job":                    {db, db + "\n  db2 db:1 volume=data job", ""},
		"shared on purpose":      {db, db + "\n  db2 db:1 volume=data share-data", ""},
		"deployed copy":          {db + "\n  db2 db:1 volume=data", db + "\n  db2 db:2 volume=data", ""},
		"move with its data":     {named, "shop\n  web web:1" + copied, ""},
		"move from denied":       {named, "shop deny\n  web web:1" + copied, "copy:data.second-writer"},
		"move from suspended":    {named, "shop suspend\n  web web:1" + copied, "copy:data.second-writer"},
		"move from held":         {named + "\n  kv kv:1 volume=kv", "shop\n  web web:1\n  kv kv:1" + copied, bothHeld},
		"move to held": {
			named + "\ncopy\n  kv kv:1 volume=kv", "settings prune-volumes=on\nshop\n  web web:1" + copied + "\n  kv kv:1", bothHeld,
		},
		"host path of another node": {
			"a1\n  db db:1 bind=/srv node=n1", "a1\n  db db:1 bind=/srv node=n1\na2\n  db db:1 bind=/srv node=n2", "",
		},

		"taken port":      {"one\n  w w:1 port=80:80", "one\n  w w:1 port=80:80\ntwo\n  v v:1 port=80:80", "two:port.takeover"},
		"moved port":      {"one\n  w w:1 port=80:80", "one\n  w w:1\ntwo\n  v v:1 port=80:80", ""},
		"network typo":    {site + "front", site + "fornt", "shop:network.deserted"},
		"renamed network": {site + "front", strings.ReplaceAll(site+"front", "front", "edge"), ""},
		"further network": {site + "front", site + "front external-net=other", ""},
	} {
		t.Run(name, func(t *testing.T) {
			w, run := world.ThreeNodes(t)
			run("commit c1", c.before+world.IdleStacks)
			run("settle", "")
			run("commit c2", c.after+world.IdleStacks)
			run("settle", "")
			run("commit c3", c.after+world.IdleStacks+"\nhotfix\n  fix fix:1")
			run("settle", "")
			status := run("status", "")
			if got := heldStacks(w); got != c.want || w.View().Stacks.Ref("hotfix").Value.Outcome.Kind != state.Deployed {
				t.Fatalf("held are %q, want %q:\n%s", got, c.want, status)
			}
			if c.want == "" {
				return
			}
			if got := w.AwaitedApprovals()[0].Message; !strings.Contains(got, "--revision c2") {
				t.Errorf("a later commit changes the advice: %s", got)
			}
			first, _, _ := strings.Cut(c.want, ":")
			approveHold(w, first)
			run("again", "")
			run("settle", "")
			run("again", "")
			if got := heldStacks(w); got != "" {
				t.Errorf("after the approval, held are %q", got)
			}
		})
	}
}

func TestSecondWriterBesideAStackThatDoesNotFollow(t *testing.T) {
	const moved = "\ncopy external=data@rows\n  db db:1 volume=data"
	for _, source := range []string{"fleet", "other"} {
		w, run := world.ThreeNodes(t)
		run("source other yes", "")
		run("commit c0", "shop external=data@rows\n  web web:0\n  db db:1 volume=data")
		run("settle", "")
		run("commit c1", "shop external=data@rows\n  web web:1\n  db db:1 volume=data")
		run("settle", "")
		if source == "fleet" {
			run("pin shop", "")
			run("commit c2", "shop\n  web web:1"+moved)
		} else {
			run("commit c2 source=other", moved)
		}
		if got := heldStacks(w); got != "copy:data.second-writer" {
			t.Errorf("in source %s, held are %q", source, got)
		}
	}
}

func TestApprovalCoversOnlyWhatWasShown(t *testing.T) {
	stacks := func(one, two string) string {
		return "one\n  db db:1 volume=" + one + ":/data\ntwo\n  kv kv:1 volume=" + two + ":/data"
	}
	w, run := world.ThreeNodes(t)
	expect := func(when, want string) {
		t.Helper()
		run("again", "")
		run("settle", "")
		if got := heldStacks(w); got != want {
			t.Fatalf("%s, held are %q, want %q", when, got, want)
		}
	}
	run("commit c1", stacks("a", "a")+world.IdleStacks)
	run("settle", "")
	run("commit c2", stacks("b", "b")+world.IdleStacks)
	approveHold(w, "one")
	expect("after the approval of another stack", "two:data.starts-empty")

	run("commit c3 rewind", stacks("b", "b")+world.IdleStacks)
	run("approve", "")
	expect("after the approval of a rewind", "two:data.starts-empty")

	run("commit c3", stacks("c", "a")+world.IdleStacks)
	expect("when a stored value changes the approved commit", "one:data.starts-empty")

	run("commit c4", stacks("b", "a")+world.IdleStacks)
	expect("after a revert", "")
}

func TestRevertOfAHeldRenameLeavesNothing(t *testing.T) {
	for _, settings := range []string{"", "settings prune=off\n"} {
		w, run := world.ThreeNodes(t)
		for _, commit := range []string{"c1 shop", "c2 store", "c3 shop"} {
			id, name, _ := strings.Cut(commit, " ")
			run("commit "+id, settings+name+"\n  db db:1 volume=data"+world.IdleStacks)
			run("settle", "")
		}
		status, _ := status.OfStack(w.View(), "shop")
		if !status.Ready || w.View().Stacks.Has("store") || !w.View().Tasks.Has("shop/db.1.1") {
			t.Errorf("with %q:\n%s", settings, run("status", ""))
		}
	}
}

func TestPlanListsWhatClientsLose(t *testing.T) {
	const (
		proxy = "proxy\n  nginx nginx:1 net=f@front content=conf env.API=http://api:80\n"
		shop  = "shop\n  idle idle:1\n"
	)
	for _, c := range []struct{ before, after, want string }{
		{"  api api:1 net=f@front", "  api api:1", "network front, but proxy/nginx mentions it in its variable API"},
		{"  web web:1 net=f@front", "  www web:1 net=f@front", "but proxy/nginx mentions it in its file /conf/site"},
		{"  db db:1 net=f@front", "", ""},
		{"  web web:1 net=f@front", "blog\n  web web:1 net=f@front", ""},
		{"  db db:1", "", ""},
		{"  blog web:1 net=f@front", "  www web:1 net=f@front", ""},
		{"  row web:1 net=f@front", "  www web:1 net=f@front", ""},
		{"  rows web:1 net=f@front", "  www web:1 net=f@front", "but proxy/nginx mentions it in its file /conf/app.py"},
		{"  db db:1 port=80:80", "  db db:1 port=81:80", "shop/db closes port 80/tcp"},
		{"  db db:1 port=80:80", "  db2 db:1 port=80:80", ""},
		{"  db db:1 port=80:80", "blog\n  db db:1 port=80:80", ""},
		{"  db db:1 route=80", "  db db:1", "shop/db closes route db.shop.test"},
	} {
		w, run := world.ThreeNodes(t)
		run("commit c1", proxy+shop+c.before)
		run("settle", "")
		in, err := scenario.Intake("fleet", "c2", proxy+shop+c.after)
		if err != nil {
			t.Fatal(err)
		}
		at := slices.IndexFunc(in.Bundle.Stacks, func(s manifest.Stack) bool { return s.Name == "proxy" })
		in.Bundle.Stacks[at].Services[0].Main().Mounts[0].Digest = "sha256:1"
		in.MountedFiles = func(manifest.Mount) map[string]string {
			return map[string]string{
				"/conf/site":   "server_name blog.test; proxy_pass http://web.shop;",
				"/conf/app.py": "for row in connect('host=rows'): print(row)",
			}
		}
		plan, err := decide.Forecast(w.View(), in, w.Time())
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, s := range plan.Steps {
			for _, why := range s.Warnings {
				if why.ID == forecast.ReasonLoss {
					got += why.Message
				}
			}
		}
		if !strings.HasSuffix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestRouteThatLosesItsBackendBlocksTheStack(t *testing.T) {
	for before, isBlocked := range map[string]bool{"shop\n  web web:1 route=80": true, "shop\n  web web:1": false} {
		w, run := world.ThreeNodes(t)
		run("commit c1", before)
		run("settle", "")
		in, err := scenario.Intake("fleet", "c2", "shop\n  web web:2")
		if err != nil {
			t.Fatal(err)
		}
		in.Bundle.Problems = []manifest.Problem{
			{Severity: manifest.Warn, Stack: "shop", Subject: manifest.RouteSubject("web.shop.test", "/")},
		}
		w.Accept(in)
		if got := w.View().Stacks.Ref("shop").Value.Wanted; (got.Decision == state.DecisionBlocked) != isBlocked {
			t.Errorf("after %q: %+v", before, got)
		}
	}
}

func TestSuspendedStackReportsAPendingSecret(t *testing.T) {
	w, run := world.ThreeNodes(t)
	commit := func(ref string) []manifest.Problem {
		in, err := scenario.Intake("fleet", "c1", "shop\n  web web:1 secret=db@"+ref)
		if err != nil {
			t.Fatal(err)
		}
		in.Bundle.Stacks[0].Secrets = []manifest.Secret{{Name: "db", Ref: ref, External: true}}
		w.Accept(in)
		run("settle", "")
		status, _ := status.OfStack(w.View(), "shop")
		return status.Problems
	}
	commit("old")
	run("suspend shop", "")
	w.Put(state.Set("db", state.Secret{Name: "db", Ref: "new"}),
		state.Set(state.FormerSecret("db", "old"), state.Secret{Name: "db", Ref: "old"}))
	if got := commit("new"); len(got) != 1 || got[0].Rule != manifest.RuleSecretPending {
		t.Errorf("while it is suspended: %v", got)
	}
	run("resume shop", "")
	if got := commit("new"); len(got) != 0 {
		t.Errorf("after it is resumed: %v", got)
	}
}

func TestLostNameIsOnlyANoteInThePlan(t *testing.T) {
	for variable, isCall := range map[string]bool{"DB_HOST=db:5432": true, "TITLE=db": false} {
		caller := "shop\n  app app:1 net=site@site env." + variable + "\n"
		w := world.ForPlans(t)
		w.DeployRevision("apps", caller+"store\n  db db:1 net=site@site\n"+world.IdleStacks)
		if plan := w.Forecast(caller + world.IdleStacks); strings.Contains(plan, forecast.ReasonLoss) != isCall {
			t.Errorf("with %s, the plan is\n%s", variable, plan)
		}
		w.DeployRevision("apps", caller+world.IdleStacks)
		if st, _ := status.OfStack(w.View(), "shop"); len(st.Problems) > 0 || w.View().Services.Has("store/db") {
			t.Errorf("with %s, the removal was held or left a warning: %v", variable, st.Problems)
		}
	}
}

func TestRemovalOfRequiredApprovalNeedsOne(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string
		waits         bool
	}{
		"removed":             {"shop approval\n  web web:1", "shop\n  web web:2", true},
		"removed alone":       {"shop approval\n  web web:1", "shop\n  web web:1", true},
		"added alone":         {"shop\n  web web:1", "shop approval\n  web web:1", false},
		"added with a change": {"shop\n  web web:1", "shop approval\n  web web:2", true},
	} {
		t.Run(name, func(t *testing.T) {
			w, run := world.ThreeNodes(t)
			for i, files := range []string{"shop\n  web web:1", c.before, c.after} {
				run(fmt.Sprintf("commit c%d", i), files)
				run("settle", "")
			}
			s := w.View().Stacks.Ref("shop").Value
			if waits := s.Applied.Release != s.Wanted.Release; waits != c.waits || waits != (s.Waits != nil) {
				t.Errorf("it waits: %t, for %v", waits, s.Waits)
			}
			if c.waits {
				run("approve-stack shop", "")
				run("settle", "")
			}
			if s = w.View().Stacks.Ref("shop").Value; s.Applied.Release != s.Wanted.Release {
				t.Errorf("it still waits, for %v", s.Waits)
			}
		})
	}
}

func TestPlanSaysThatAnotherSourceMentionsALostName(t *testing.T) {
	w, run := world.ThreeNodes(t)
	run("source other yes", "")
	run("commit c1 source=other", "blog\n  site site:1 external-net=front env.UPSTREAM=api")
	run("commit c1", "shop\n  api api:1 external-net=front")
	run("settle", "")
	in, err := scenario.Intake("fleet", "c2", "shop\n  api2 api:1 external-net=front")
	if err != nil {
		t.Fatal(err)
	}
	plan, err := decide.Forecast(w.View(), in, w.Time())
	got := fmt.Sprint(plan.Steps)
	for _, s := range plan.Steps {
		got += fmt.Sprint(s.Warnings)
	}
	if err != nil || !strings.Contains(got, "a service of another source mentions it") || strings.Contains(got, "UPSTREAM") {
		t.Errorf("got %s, %v", got, err)
	}
}

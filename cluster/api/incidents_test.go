package api

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestIncidentsAreGroupedAndScoped(t *testing.T) {
	f, start := newFake(), time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	at := func(minute int) time.Time { return start.Add(time.Duration(minute) * time.Minute) }
	add := func(subject, source, cause string, began, ended int) {
		e := journal.Entry{CausedBy: cause, Latest: at(began)}
		e.ID = at(began).Format("0102T1504")
		e.Span = journal.Span{Began: at(began), Ended: at(ended)}
		e.Description = journal.Description{Subject: subject, Title: subject + " fails", Source: source, Severity: SeverityCritical}
		if stack, _, isService := strings.Cut(subject, "/"); isService {
			e.Stack = stack
		}
		f.apply(t, journal.Entries.Set(e.Stack+"/"+e.ID, e))
	}
	add("shop/old", "red", "", -60*24*31, -60*24*31)
	add("shop/former", "blue", "", 0, 1) // another team had that name
	add("node rack7", "", "", 10, 20)
	add("shop/web", "red", "node rack7", 11, 21)
	add("bank/db", "blue", "node rack7", 12, 21)
	add("shop/api", "red", "shop/web", 14, 21)
	add("shop/slow", "red", "node rack7", 13, 50)
	add("bank/db", "blue", "", 60, 70)
	add("shop/web", "red", "bank/db", 61, 70)
	add("node rack8", "", "", 80, 90)
	for stack, source := range map[string]string{"shop": "red", "bank": "blue"} {
		f.apply(t, state.Set(stack, state.Stack{Name: stack, Source: source}),
			journal.Coverage.Set(stack+"/web/x", journal.WatchedSite{Stack: stack, Source: source}))
	}
	cfg := config(f)
	cfg.Routes = DashboardRoutes("")
	cfg.Now = func() time.Time { return at(100) }
	server := NewServer(cfg)
	owner := as(t, server, Caller{Role: RoleViewer})
	granted := []string{sourceGrant + "red"}
	team := as(t, server, Caller{Role: RoleViewer, Stacks: grantedStacks(f.View(), granted), granted: granted})
	for name, c := range map[string]struct {
		client *Client
		query  IncidentQuery
		want   string
		sites  int
	}{
		"all":       {owner, IncidentQuery{}, "shop/former, node rack7 +bank/db +shop/web +shop/api, shop/slow, bank/db +shop/web, node rack8", 2},
		"one stack": {owner, IncidentQuery{Stack: "bank"}, "node rack7 +bank/db, bank/db", 1},
		"since":     {owner, IncidentQuery{Since: at(65).Format(time.RFC3339)}, "bank/db +shop/web, node rack8", 2},
		"team":      {team, IncidentQuery{}, "cluster +shop/web +shop/api, shop/slow, shop/web", 1},
	} {
		list, err := ListIncidents.Call(t.Context(), c.client, c.query)
		var got []string
		for _, in := range list.Incidents {
			for _, effect := range in.Effects {
				in.Subject += " +" + effect.Subject
			}
			got = append(got, in.Subject)
		}
		if err != nil || strings.Join(got, ", ") != c.want || len(list.Sites) != c.sites {
			t.Errorf("%s: got %q and %d sites (%v), want %q", name, got, len(list.Sites), err, c.want)
		}
		text, _ := json.Marshal(list)
		for _, hidden := range []string{"rack", "bank", "blue"} {
			if c.client == team && strings.Contains(string(text), hidden) {
				t.Errorf("the team learns of %s: %s", hidden, text)
			}
		}
	}
	for query, want := range map[IncidentQuery]Kind{{Stack: "bank"}: Denied, {Since: "yesterday"}: Invalid} {
		if _, err := ListIncidents.Call(t.Context(), team, query); KindOf(err) != want {
			t.Errorf("%+v: got %v", query, err)
		}
	}
	if _, err := ListIncidents.Call(t.Context(), owner, IncidentQuery{Stack: "shpo"}); KindOf(err) != NotFound {
		t.Errorf("a misspelled stack: %v", err)
	}
}

func TestEffectJoinsTheNearestOfRepeatedCauses(t *testing.T) {
	start := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	entry := func(subject, cause string, minute int) journal.Entry {
		e := journal.Entry{CausedBy: cause}
		e.Began = start.Add(time.Duration(minute) * time.Minute)
		e.Ended = e.Began.Add(15 * time.Second)
		e.Description = journal.Description{Subject: subject, Severity: SeverityError}
		return e
	}
	all := groupByCause([]journal.Entry{
		entry("shop/web", "shop/migrate", 2), entry("shop/migrate", "", 2),
		entry("shop/web", "shop/migrate", 0), entry("shop/migrate", "", 0),
	}, start.Add(time.Hour))
	if len(all) != 2 {
		t.Fatalf("got %+v", all)
	}
	for _, in := range all {
		if len(in.Effects) != 1 || !in.Effects[0].Began.Equal(in.Began) {
			t.Errorf("the incident of %s has the effects %+v", in.Began, in.Effects)
		}
	}
}

func TestOutageKeepsItsStartWhenItsTaskIsReplaced(t *testing.T) {
	f, began := newFake(), time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	for _, service := range []string{"web", "db"} {
		e := journal.Entry{Latest: began}
		e.Subject, e.Severity, e.Count = "shop/"+service, SeverityCritical, 1
		if service == "db" {
			e.Ended = began.Add(time.Minute)
		}
		f.apply(t, journal.Entries.Set(e.Subject, e))
	}
	down := func(subject string) Concern {
		return Concern{Kind: ConcernService, Severity: SeverityCritical, Stack: "shop", Subject: subject, Since: began.Add(time.Hour)}
	}
	all := []Concern{down("shop/web"), down("shop/db")}
	if dateOutages(f.View(), all); !all[0].Since.Equal(began) || all[1].Since.Equal(began) {
		t.Errorf("got %+v", all)
	}
}

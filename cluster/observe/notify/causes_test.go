package notify

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/fixtures/sim"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// playBackups returns what a receiver gets. Each word lasts a minute, and has a letter for each of three stacks: its
// snapshot is missing (m), also after a move (v), its backup has failed for the repository (f) or otherwise (x).
func (r *receiver) playBackups(story string) string {
	var got []string
	for minute, word := range strings.Fields(story) {
		var e api.Evidence
		for i, letter := range word {
			n := api.Notice{Stack: "abc"[i : i+1], Service: "db", Reason: state.Reason{ID: "backup.failed"}, Repository: "nas on n1"}
			e.Stacks = append(e.Stacks, status.StackStatus{Name: n.Stack, Ready: true})
			switch letter {
			case '-':
				continue
			case 'v':
				n.Occurrence = "n2"
				n.ID = "backup.snapshot-missing"
			case 'm':
				n.ID = "backup.snapshot-missing"
			case 'x':
				n.Repository = ""
			}
			e.Notices = append(e.Notices, n)
		}
		for second := minute * 60; second < (minute+1)*60; second += 10 {
			e.Now = time.Unix(1e9+int64(second), 0)
			for _, n := range r.step(statetest.New().View(), e) {
				got = append(got, fmt.Sprintf("%ds %s:%s", second, n.Stack, strings.Replace(n.Kind, kindBackup, n.Reason, 1)))
			}
		}
	}
	return strings.Join(got, "; ")
}

func TestUnreachableRepositoryIsOneCause(t *testing.T) {
	for name, c := range map[string]struct {
		stacks      []string
		story, want string
	}{
		"reboot of the NAS":  {nil, "mmm --- --- ---", ""},
		"unmounted":          {nil, "mmm mmm mmm fmm ffm ff- -f- --- ---", "90s :backup.snapshot-missing; 480s :recovered"},
		"failed backup":      {nil, "mmm fmm fff --- ---", "60s :backup.failed; 240s :recovered"},
		"another failure":    {nil, "ff- ffx", "0s :backup.failed; 60s c:backup.failed"},
		"failure after move": {nil, "v-- v-- v-- v-- v-- v-- v-- vf-", "90s :backup.snapshot-missing; 420s :backup.failed"},
		"only stacks":        {[]string{"a", "b"}, "ff- ff-", "0s a:backup.failed; 0s b:backup.failed"},
		"only one stack":     {[]string{"a"}, "mmm mmm", "90s a:backup.snapshot-missing"},
	} {
		r := receiver{to: api.NotifySettings{Type: api.NotifyNtfy, Stacks: c.stacks}}
		if got := r.playBackups(c.story); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestUpgradeDoesNotSendTheRepositoryOfASentProblem(t *testing.T) {
	r := receiver{to: api.NotifySettings{Type: api.NotifyNtfy, Stacks: []string{"a"}}}
	r.playBackups("m-- m--")
	r.to.Stacks = nil
	if got := r.playBackups("m-- m-- m-- m--"); got != "" {
		t.Errorf("got %q", got)
	}
}

// watchHomeServer returns what a phone gets in some minutes. It calls disturb at each second.
func watchHomeServer(t *testing.T, minutes int, disturb func(c *sim.Cluster, second int)) (got []notification, start time.Time) {
	c, r := sim.NewCluster(1, 1, t.TempDir()), receiver{to: api.NotifySettings{Severity: api.NotifySeverityWarning}}
	if err := c.Push(t.Context(), homeServer("1"), "", ""); err != nil {
		t.Fatal(err)
	}
	c.Run(4 * time.Minute)
	start = c.Now()
	for second := range minutes * 60 {
		disturb(c, second)
		for index, end := c.Index(), start.Add(time.Duration(second+1)*time.Second); c.Index() == index && c.Now().Before(end); {
			c.Run(20 * time.Millisecond) // a log entry wakes the dispatcher
		}
		got = append(got, r.step(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now()))...)
		c.Run(start.Add(time.Duration(second+1) * time.Second).Sub(c.Now()))
	}
	return got, start
}

func TestRepeatedKillsForMemoryAreOneProblem(t *testing.T) {
	for name, c := range map[string]struct {
		kills       []int
		minutes, by int
	}{
		"uneven gaps": {[]int{0, 39, 119, 209, 300, 390, 480}, 22, 140},
		"long gaps":   {[]int{0, 700, 1400}, 26, 1470},
	} {
		got, start := watchHomeServer(t, c.minutes, func(cluster *sim.Cluster, second int) {
			if slices.Contains(c.kills, second) {
				cluster.KillForMemory("shop/app")
			}
		})
		problems, _ := countKinds(got)
		if problems != 1 || !strings.Contains(got[0].text(), "out of memory") || got[0].Time.Sub(start).Seconds() > float64(c.by) {
			t.Errorf("%s from %s: got %+v", name, start, got)
		}
	}
}

func TestRecoveryHasTheTrueTimes(t *testing.T) {
	const length = 400
	for name, c := range map[string]struct {
		set      func(c *sim.Cluster, isBroken bool)
		isPolled bool
	}{
		"crash loop": {func(c *sim.Cluster, isBroken bool) { c.SetCrashing("shop/app", isBroken) }, false},
		"hang":       {func(c *sim.Cluster, isBroken bool) { c.SetHung("app", isBroken) }, true},
	} {
		var served time.Time
		got, start := watchHomeServer(t, 20, func(cluster *sim.Cluster, second int) {
			if second == 0 || second == length {
				c.set(cluster, second == 0)
			}
			if second >= length && served.IsZero() {
				if _, err := cluster.GetPort("shop.test", 80); err == nil {
					served = cluster.Now()
				}
			}
		})
		if len(got) != 2 {
			t.Fatalf("%s: got %+v", name, got)
		}
		match := regexp.MustCompile(`^From (\S+)(?: \(began up to (\w+) earlier\))? to (\S+)\.$`).FindStringSubmatch(got[1].Message)
		if match == nil || (match[2] != "") != c.isPolled {
			t.Fatalf("%s: got %q", name, got[1].Message)
		}
		from, _ := time.Parse(time.RFC3339, match[1])
		margin, _ := time.ParseDuration(match[2])
		to, _ := time.Parse(time.RFC3339, match[3])
		const slack = 2 * time.Second
		isStartTrue := !from.Add(-margin).After(start) && from.After(start.Add(-slack))
		isEndTrue := to.After(served.Add(-slack)) && (to.Before(served.Add(slack)) || c.isPolled && to.Before(served.Add(time.Minute+slack)))
		if !isStartTrue || !isEndTrue {
			t.Errorf("%s from %s to %s: got %q", name, start, served, got[1].Message)
		}
	}
}

func TestCombinedMessageLeadsWithItsWorstOutage(t *testing.T) {
	deployed := notification{ID: "1", Stack: "mqtt", Title: "mqtt: deployed", Severity: api.NotifySeverityInfo}
	undone := notification{ID: "2", Stack: "wiki", Title: "wiki: rolled back", Severity: api.NotifySeverityError}
	down := (&receiver{to: atOnce}).step(statetest.New().View(), shopWith("web", time.Unix(1e9, 0)))[0]
	back := notification{ID: "3", Stack: "shop", Title: "shop/web is back", Severity: api.NotifySeverityInfo}
	for _, c := range []struct {
		batch        []notification
		title, first string
	}{
		{[]notification{deployed, undone}, undone.Title, undone.Title},
		{[]notification{deployed, undone, down}, down.Title, down.Title},
		{[]notification{back, down}, down.Title, back.Title},
	} {
		m := message{Notifications: leadWithWorst(c.batch)}
		if len(m.Notifications) != len(c.batch) || !strings.Contains(m.subject(), c.title) || m.Notifications[0].Title != c.first {
			t.Errorf("got %q above\n%s", m.subject(), m.text())
		}
	}
}

func TestBlockByPolicyNamesItsCommit(t *testing.T) {
	rules := state.Source{Name: "rules", Policy: true}
	rules.Accepted.Commit = "policy"
	for name, c := range map[string]struct {
		release      string
		age          time.Duration
		want, source string
	}{
		"new policy":        {"running", 0, "policy", "rules"},
		"denied commit":     {"next", 0, "own", "apps"},
		"expired exemption": {"running", time.Hour, "", ""},
	} {
		stack := state.Stack{Name: "shop", Source: "apps", Applied: &state.Applied{Release: "running"}}
		stack.Wanted = state.Wanted{Release: c.release, Decision: state.DecisionBlocked, Verdict: state.Verdict{Deny: true}}
		stack.Wanted.Revision.Commit = "own"
		s, now := statetest.New(), time.Unix(1e9, 0)
		_, err := s.Try(now.Add(-c.age), []state.Item{{state.Set("rules", rules), state.Set("apps", state.Source{Name: "apps"})}})
		_, stackErr := s.Try(now, []state.Item{{state.Set("shop", stack)}})
		if err = errors.Join(err, stackErr); err != nil {
			t.Fatal(err)
		}
		st := status.StackStatus{Name: "shop", Sync: status.Blocked, Reasons: []state.Reason{{ID: catalog.PolicyDenied}}}
		r := receiver{to: atOnce}
		got := r.step(s.View(), api.Evidence{Now: now, Stacks: []status.StackStatus{st}})
		got = append(got, r.receive(s.View(), api.Evidence{Now: now.Add(time.Minute), Stacks: []status.StackStatus{{Name: "shop"}}})...)
		if len(got) != 2 || got[0].Commit != c.want || got[1].Commit != "" {
			t.Fatalf("%s: got %+v", name, got)
		}
		if source, _ := sourceOf(s.View(), got[0]); source.Name != c.source {
			t.Errorf("%s: the commit is looked up in %q", name, source.Name)
		}
	}
}

func TestBrokenServiceOfAppriseHoldsNoQueue(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.locked(func() { c.failure = errSomeServices })
		c.apply(finished("shop", state.Deployed))
		c.apply(finished("wiki", state.RolledBack))
		c.expect(time.Hour)
		c.locked(func() {
			if len(c.attempts) != 2*maxRefusals || len(slices.Compact(slices.Clone(c.attempts))) != 2 {
				t.Errorf("attempts: %q", c.attempts)
			}
		})
		if got := listDestinations(c.View())[0]; got.Pending != 0 || !got.LastSent.IsZero() || len(failureNotices(c.View())) != 1 {
			t.Errorf("status: %+v", got)
		}
		c.locked(func() { c.failure = &statusError{code: http.StatusBadGateway} })
		c.apply(finished("blog", state.Deployed))
		c.expect(time.Hour)
		c.locked(func() { c.failure = nil })
		if c.expect(time.Hour, "deployed blog x1"); len(failureNotices(c.View())) > 0 {
			t.Error("the warning stays after a delivery")
		}
	})
}

func TestRefusalsOfPushServicesSayWhy(t *testing.T) {
	for _, c := range []struct {
		kind       string
		status     int
		body, want string
	}{
		{api.NotifyApprise, http.StatusFailedDependency, "", "?tag=all"},
		{api.NotifyTelegram, http.StatusBadRequest, `{"description":"Bad Request: message thread not found"}`, "thread not found"},
		{
			api.NotifyTelegram, http.StatusBadRequest,
			`{"description":"Bad Request: group chat was upgraded to a supergroup chat","parameters":{"migrate_to_chat_id":-1007}}`,
			"supergroup chat, now -1007; check",
		},
		{api.NotifyTelegram, http.StatusBadRequest, `{"description":"no /bot1:hidden"}`, "refused the message; check"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, c.body, c.status)
		}))
		err := deliver(t.Context(), specFor(c.kind, server.URL, nil), sample)
		if server.Close(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.body, err, c.want)
		}
	}
}

package sources

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func (f *forgeTest) stored() state.Source { return f.node.View().Sources.Ref("apps").Value }

// addAgain replaces the source by one with only these settings, and returns what the command prints.
func (f *forgeTest) addAgain(s api.SourceSpec) string {
	f.t.Helper()
	s.Name, s.URL, s.Forge = f.source.Name, f.source.URL, f.source.Forge
	res, err := f.node.Operate(f.t.Context(), api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &s})
	f.check(err)
	return res.Message
}

func (f *forgeTest) set(flags string, values api.SourceSpec) {
	f.t.Helper()
	f.operate(api.SetSource.With(api.Operation{Source: "apps"}, api.SourceChange{Settings: strings.Fields(flags), Values: values}))
}

func (f *forgeTest) expectHold(want bool) {
	f.t.Helper()
	f.operate(api.Operation{Kind: api.OpSync, Source: "apps"})
	waiting := f.stored().Waiting
	if want != (len(waiting) > 0) || want && waiting[0].ID != "source.omitted" {
		f.t.Fatalf("the source waits for %v; want a hold: %t", waiting, want)
	}
	if commit, _ := f.reviews.Rules("apps"); want != (commit == "") || want == f.reviews.IsReady("apps") {
		f.t.Fatalf("image updates are based on %q; want a hold: %t", commit, want)
	}
}

func TestOmittedSettingsWaitForApproval(t *testing.T) {
	key := repo.NewSSHKey(t)
	for flags, settings := range map[string]api.SourceSpec{
		"--branch production": {Branch: "production"},
		"--tag v1":            {Tag: "v1"},
		"--path prod":         {Path: "prod"},
		"--verify ssh":        {Verify: "ssh", Signers: key.AllowedSigner("owner@example.org")},
	} {
		t.Run(flags, func(t *testing.T) {
			f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, repo.Files{"README": "text"})
			f.source.URL, f.source.Forge = f.repo.Dir(), nil
			f.addAgain(settings)
			released := f.repo.Apply(repo.Change{Files: idleStack("prod/shop", ""), Sign: key})
			f.repo.Set("refs/heads/production", released)
			f.repo.Tag("v1", released)
			f.expectHold(false)

			for range 2 { // a repetition approves nothing
				if message := f.addAgain(api.SourceSpec{}); !strings.Contains(message, "`gitopsctl source set apps "+flags+"`") {
					t.Errorf("the command prints %q", message)
				}
				f.expectHold(true)
			}
			f.set("interval", api.SourceSpec{Interval: 1e10})
			next := f.repo.Apply(repo.Change{Files: idleStack("dev", ""), Sign: key})
			f.expectHold(true)
			if f.stored().Accepted.Commit != released || f.node.View().Stacks.Has("dev") {
				t.Fatal("a commit was accepted during the hold")
			}
			f.set(strings.Fields(flags)[0][2:], settings)
			f.expectHold(false)

			f.addAgain(api.SourceSpec{})
			f.expectHold(true)
			f.addAgain(settings)
			f.expectHold(false)

			f.addAgain(api.SourceSpec{})
			f.expectHold(true)
			f.operate(api.Operation{Kind: api.OpApprove, Source: "apps"})
			f.expectHold(false)
			if f.stored().Accepted.Commit != next || !f.node.View().Stacks.Has("dev") {
				t.Fatal("the approved commit was not accepted")
			}

			f.addAgain(settings)
			f.addAgain(api.SourceSpec{})
			f.expectHold(true) // the approval of the same commit is used up
			if message := f.addAgain(api.SourceSpec{Yes: true}); !strings.Contains(message, flags) {
				t.Errorf("with --yes, the command prints %q", message)
			}
			f.expectHold(false)
		})
	}
}

func TestNamedAndDefaultSettingsNeedNoApproval(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, idleStack("shop", ""))
	f.source.Forge = nil
	f.repo.Tag("v1", f.repo.Tip("main"))
	for _, s := range []api.SourceSpec{{Branch: "main"}, {Tag: "v1"}, {Branch: "main", Path: "."}, {}, {Branch: "main"}} {
		s.Token = "token"
		if message := f.addAgain(s); strings.Contains(message, "no longer has") {
			t.Errorf("the command prints %q", message)
		}
		f.expectHold(false)
	}
	f.addAgain(api.SourceSpec{Token: "expired"}) // so the default branch is unknown
	f.until("the advice", func() bool {
		why := f.stored().Trouble
		return why != nil && strings.Contains(why.Message, "`gitopsctl source set apps --token-file FILE`")
	})
	f.set("token-file", api.SourceSpec{Token: "token"})
	f.expectHold(false)
}

func TestLimitOnAnonymousDownloadsIsAnOutage(t *testing.T) {
	const line = "ERR Some unauthenticated downloads are limited. Retry later, or use authentication.\n"
	for name, refuse := range map[string]func(http.ResponseWriter){
		"status": func(w http.ResponseWriter) { w.WriteHeader(http.StatusUnauthorized) },
		"line":   func(w http.ResponseWriter) { fmt.Fprintf(w, "%04x%s", len(line)+4, line) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, idleStack("shop", ""))
			var isLimited atomic.Bool
			public := f.repo.Handler("")
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if isLimited.Load() && r.Method == http.MethodPost {
					refuse(w)
				} else {
					public.ServeHTTP(w, r)
				}
			}))
			t.Cleanup(server.Close)
			f.source.URL, f.source.Forge = server.URL+"/r.git", nil
			f.addSource()
			isLimited.Store(true)
			f.repo.Commit("next", idleStack("blog", ""))
			_, err := f.node.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Reason: api.RetriedSync})
			if why := f.stored().Trouble; why != nil || !strings.Contains(fmt.Sprint(err), "even for a public repository") {
				t.Errorf("sync returns %v, and status shows %v", err, why)
			}
			isLimited.Store(false)
			f.expectHold(false)
		})
	}
}

func TestLateLoadWithFormerSettingsIsNotRemembered(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, idleStack("prod/shop", ""))
	f.expectHold(false)
	former := f.reviews.latestOf("apps").Source
	f.set("path", api.SourceSpec{Path: "prod"})
	f.expectHold(false)
	_, err := f.reviews.Load(t.Context(), former, f.stored().Accepted)
	f.check(err)
	f.expectHold(false)
}

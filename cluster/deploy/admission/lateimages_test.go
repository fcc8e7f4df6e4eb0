package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fixedLeader has a state that never changes.
type fixedLeader struct {
	control.Leader
	view *state.View
}

func (l fixedLeader) View() *state.View { return l.view }
func (fixedLeader) Now() plan.Now       { return plan.Now{Log: time.Now()} }

func leaderWith(t *testing.T, changes ...state.Change) fixedLeader {
	s := state.New()
	for i, change := range changes {
		cmd := state.Command{Format: state.Format, Items: []state.Item{{change}}}
		data, err := state.Encode(cmd)
		if err == nil {
			_, err = s.Apply(uint64(i+1), 1, data)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return fixedLeader{view: s.View()}
}

func TestNewLoginRetriesOnce(t *testing.T) {
	for name, c := range map[string]struct {
		image, login string
		age          time.Duration // of the login; the rollback was a day ago
		edit         func(*state.Stack)
		want         int
	}{
		"new login":        {image: "pushed:1", login: "docker.io", want: 1},
		"of the stack":     {image: "pushed:1", login: "docker.io/home/shop", want: 1},
		"of another stack": {image: "pushed:1", login: "docker.io/home/blog"},
		"another registry": {image: "pushed:1", login: "registry.test"},
		"still denied":     {image: "private:1", login: "docker.io"},
		"old login":        {image: "pushed:1", login: "docker.io", age: 48 * time.Hour},
		"already tried":    {image: "pushed:1", login: "docker.io", edit: func(s *state.Stack) { s.Outcome.Started = time.Now() }},
		"suspended":        {image: "pushed:1", login: "docker.io", edit: func(s *state.Stack) { s.Suspended = &state.Reason{} }},
		"pinned":           {image: "pushed:1", login: "docker.io", edit: func(s *state.Stack) { s.Pinned = &state.Reason{} }},
		"newer commit":     {image: "pushed:1", login: "docker.io", edit: func(s *state.Stack) { s.Wanted.Release = "r3" }},
	} {
		synctest.Test(t, func(t *testing.T) {
			yesterday := time.Now().Add(-24 * time.Hour)
			stack := state.Stack{Name: "shop", Source: "home", Wanted: state.Wanted{Release: "r2"}, Outcome: state.Outcome{
				Kind: state.RolledBack, Release: "r2", Reason: state.Reason{ID: catalog.ImageDenied},
				Started: yesterday, Ended: yesterday,
			}}
			if c.edit != nil {
				c.edit(&stack)
			}
			leader := leaderWith(t,
				state.Set("shop", stack),
				state.Set("r2", state.Release{Services: map[string]string{"web": "s2"}}),
				state.Set("s2", state.Spec{Service: manifest.Service{Containers: []manifest.Container{{Image: c.image}}}}),
				state.Set(api.LoginPrefix+c.login, state.Secret{SetAt: time.Now().Add(-c.age)}),
			)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			retries := 0
			count := func(context.Context, api.Operation) (api.Result, error) {
				retries++
				return api.Result{}, nil
			}
			err := NewReviewer(leader, Config{Images: &fakeImages{}}).RetryLateImages(count)(ctx, leader)
			if err != nil || retries != c.want {
				t.Errorf("%s: %d retries, %v; want %d", name, retries, err, c.want)
			}
		})
	}
}

func TestJobImageWarnings(t *testing.T) {
	for _, c := range []struct{ image, before, after string }{
		{"typo:1", "", "typo:1"},
		{"private:1", "typo:1", "private:1"},
		{"pushed:1", "pushed:1", ""},
		{"here:1", "", ""},
		{"down:1", "", ""},
		{"down:1", "down:1", "down:1"},
		{"down:1", "typo:1", ""},
	} {
		job := manifest.Service{Name: "job", Schedule: &manifest.Schedule{}, Containers: []manifest.Container{{Image: c.image}}}
		changes := []state.Change{
			state.Set("shop", state.Stack{Name: "shop", Source: "home"}),
			state.Set("shop/job", state.Service{Target: "s1"}),
			state.Set("s1", state.Spec{Service: job}),
		}
		if c.before != "" {
			changes = append(changes, missingJobImages.Set("shop/job", missingJobImage{Image: c.before}))
		}
		leader := leaderWith(t, changes...)
		images := unpulledJobImages(leader.view)
		lookups := NewReviewer(leader, Config{Images: &fakeImages{}}).lookUpJobImages(t.Context(), images, nil)
		for _, item := range jobImageChanges(leader.view, images, lookups) {
			changes = append(changes, item...)
		}
		if got, _ := missingJobImages.Get(leaderWith(t, changes...).view, "shop/job"); got.Value.Image != c.after {
			t.Errorf("%+v: the warning is %+v", c, got.Value)
		}
		changes = append(changes, state.Set("n1", state.Node{}), state.Set("n2", state.Node{}))
		for _, n := range jobImageNotices(leaderWith(t, changes...).view) {
			if isNote := n.Severity == api.SeverityInfo; isNote != (c.image == "private:1") {
				t.Errorf("%+v: with two nodes, got %+v", c, n)
			}
		}
	}
}

func TestOnlyAPreviewWaitsForItsImageBeyondAnHour(t *testing.T) {
	for source, want := range map[string]int{"home": 0, "home#1": 1} {
		leader := leaderWith(t,
			state.Set("shop", state.Stack{Name: "shop", Source: source, Wanted: state.Wanted{Release: "r2"}, Outcome: state.Outcome{
				Kind: state.RolledBack, Release: "r2", Reason: state.Reason{ID: catalog.ImageMissing},
			}}),
			state.Set("r2", state.Release{Services: map[string]string{"web": "s2"}}),
			state.Set("s2", state.Spec{Service: manifest.Service{Containers: []manifest.Container{{Image: "pushed:1"}}}}),
		)
		if _, images := findImageRetry(leader.view, "shop", time.Now()); len(images) != want {
			t.Errorf("%s: got %v", source, images)
		}
	}
}

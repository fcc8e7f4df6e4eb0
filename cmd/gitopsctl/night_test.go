package main

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var evening = time.Date(2026, 1, 2, 19, 0, 0, 0, time.UTC)

// nightLogs has a line for every other minute of notes/app.
type nightLogs struct{ api.Live }

func (nightLogs) Logs(_ context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	if q.Stack != "notes" {
		return api.NotFoundf("task", q.Task, nil)
	}
	for at := evening; at.Before(evening.Add(time.Hour)); at = at.Add(2 * time.Minute) {
		if at.Before(q.Since) || !q.Until.IsZero() && at.After(q.Until) {
			continue
		}
		if err := line(api.LogLine{Task: "notes/app.1.1", Time: at, Text: []byte(at.Format("minute 4\x1b[2J"))}); err != nil {
			return err
		}
	}
	return nil
}

// serveNight returns the socket of a daemon with the records that log format 14 stores, and one with single outages.
func serveNight(t *testing.T) string {
	item := state.Item{state.Set("notes", state.Stack{Name: "notes"}), state.Set("wiki", state.Stack{Name: "wiki"})}
	for key, data := range map[string]string{
		"notes/a": `{"id":"a","kind":"service","subject":"notes/app","reason":"task.exited","severity":"critical","stack":"notes",
			"task":"notes/app.1.1","title":"notes/app is down","cause":"exited with code 1","commit":"8d641cd1aa","count":9,
			"began":"2026-01-02T19:41:46Z","ended":"2026-01-02T19:46:24Z","seconds":278,"delivery":"sent"}`,
		"notes/d": `{"id":"d","kind":"service","subject":"notes/db","reason":"task.exited","severity":"error","stack":"notes",
			"title":"notes/db is failing","cause":"exited with code 4","count":2,"crashes":3,"seconds":3,"delivery":"too short",
			"began":"2026-01-02T19:51:00Z","ended":"2026-01-02T19:51:22Z","outages":[
			{"began":"2026-01-02T19:51:00Z","ended":"2026-01-02T19:51:01Z"},{"began":"2026-01-02T19:51:20Z","ended":"2026-01-02T19:51:22Z"}]}`,
		"/b": `{"id":"b","kind":"node","subject":"node n2","reason":"node.gone","severity":"critical","count":1,
			"title":"node n2 is unreachable","began":"2026-01-02T20:00:00Z","latest":"2026-01-02T20:00:00Z","delivery":"queued"}`,
		"wiki/c": `{"id":"c","kind":"service","subject":"wiki/web","reason":"route.errors","severity":"critical","stack":"wiki",
			"task":"wiki/web.1.1","title":"wiki/web does not answer","causedBy":"node n2","count":1,"marginSeconds":300,
			"began":"2026-01-02T20:01:00Z","ended":"2026-01-02T20:03:00Z","seconds":120,"delivery":"explained by another"}`,
	} {
		item = append(item, state.Set("incident/"+key, state.Record{Data: []byte(data)}))
	}
	for i, kind := range []string{"early", "late"} {
		at := evening.Add(time.Duration(i) * time.Hour)
		item = append(item, state.Set(state.EventKey(at, 0), state.Event{Time: at, Kind: kind}))
	}
	s := statetest.New()
	if _, err := s.Try(evening, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(t.TempDir(), "s")
	server := api.NewServer(api.Config{
		Socket: socket, Backend: frameBackend{view: s.View()}, Live: nightLogs{}, Routes: api.DashboardRoutes(""),
		Now: func() time.Time { return evening.Add(2 * time.Hour) },
	})
	ended := make(chan error)
	go func() { ended <- server.Run(t.Context()) }()
	t.Cleanup(func() { <-ended })
	client := api.NewClient(socket)
	defer client.Close()
	wait.For(t, 30*time.Second, func() error { _, err := client.Version(t.Context()); return err })
	return socket
}

func TestWhatHappenedLastNight(t *testing.T) {
	socket := serveNight(t)
	var text strings.Builder
	for _, c := range []struct {
		command string
		code    int
	}{
		{"incidents", exitOK},
		{"incidents --logs", exitOK},
		{"incidents notes -o json", exitOK},
		{"incidents notes --since 2026-01-02T19:50:00Z", exitOK},
		{"incidents --since yesterday", exitError},
		{"incidents ntoes", exitError},
		{"events --since 2026-01-02T19:30:00Z", exitOK},
		{"logs notes --since 2026-01-02T19:10:00Z --until 2026-01-02T19:14:00Z -o json", exitOK},
		{"logs notes --until later", exitError},
		{"logs notes --until 1h --follow", exitError},
	} {
		out, code := outputOf(t, append([]string{"--socket", socket}, strings.Fields(c.command)...)...)
		if code != c.code {
			t.Errorf("%s: exit code %d: %s", c.command, code, out)
		}
		text.WriteString("$ gitopsctl " + c.command + "\n" + out + "\n")
	}
	golden.File(t, "testdata/night.golden", text.String(), *update)
}

package main

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/fixtures/sim"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// frameBackend serves one frame of a simulated cluster, whose tasks have no logs.
type frameBackend struct {
	api.Backend
	api.Live
	view *state.View
}

func (b frameBackend) View() *state.View { return b.view }

func (frameBackend) Logs(context.Context, api.LogQuery, func(api.LogLine) error) error { return nil }

// serveFrame starts a daemon with the state of a frame, and returns its socket.
func serveFrame(t *testing.T, frame sim.Frame) string {
	return serveBackend(t, frameBackend{view: frame.View}, frame.Time)
}

func serveBackend(t *testing.T, backend api.Backend, now time.Time) string {
	socket := filepath.Join(t.TempDir(), "s")
	noRoutes := api.IngressConfirm.Handle(func(context.Context, api.Reader, struct{}) (api.RouteConfirmation, error) {
		return api.RouteConfirmation{}, nil
	})
	server := api.NewServer(api.Config{
		Socket: socket, Backend: backend, Live: frameBackend{}, Now: func() time.Time { return now }, Routes: []api.Route{noRoutes},
	})
	ended := make(chan error)
	go func() { ended <- server.Run(t.Context()) }()
	t.Cleanup(func() { <-ended })
	client := api.NewClient(socket)
	defer client.Close()
	wait.For(t, 30*time.Second, func() error { _, err := client.Version(t.Context()); return err })
	return socket
}

func TestStatusOfIncidents(t *testing.T) {
	incidents, err := sim.Incidents()
	if err != nil {
		t.Fatal(err)
	}
	headline := regexp.MustCompile(`(?m)^(CRITICAL|ERROR|WARNING|Note):`)
	for _, incident := range incidents {
		t.Run(incident.Name, func(t *testing.T) {
			socket := serveFrame(t, incident.Peak)
			all, code := outputOf(t, "--socket", socket, "status")
			if n := len(headline.FindAllString(all, -1)); n != incident.Causes || (code != exitOK) != (n > 0) {
				t.Errorf("%d messages for %d causes, and exit code %d", n, incident.Causes, code)
			}
			stack := incident.Stacks[0]
			one, _ := outputOf(t, "--socket", socket, "status", stack)
			text := strings.Join([]string{"$ gitopsctl status", all, "$ gitopsctl status " + stack, one}, "\n")
			golden.Fits(t, text, 100)
			golden.File(t, "../../fixtures/testdata/incidents/"+incident.Name+".status.txt", text, *update)
		})
	}
}

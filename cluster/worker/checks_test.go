package worker

import (
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A task is as healthy as its main container, whatever the names of the others and however they ended; the health of those is known while they run.
func TestChecksOfContainers(t *testing.T) {
	healthy := func(of string) []manifest.Dependency {
		return []manifest.Dependency{{Service: of, Condition: manifest.Healthy}}
	}
	a := converge.Assignment{Task: state.Task{ID: "shop/app.1.1", Desired: state.DesiredRun}, Spec: manifest.Service{Name: "app", Containers: []manifest.Container{
		{Name: "app"}, {Name: "later", DependsOn: healthy("proxy")}, {Name: "more"}, {Name: "proxy"}, {Name: "setup", InitContainer: true},
	}}}
	w := New(Config{})
	for _, c := range []struct {
		name  string
		phase converge.ContainerPhase
	}{{"app", converge.Running}, {"later", converge.Created}, {"more", converge.Running}, {"proxy", converge.Running}, {"setup", converge.Exited}} {
		w.containers = append(w.containers, converge.Container{Task: a.ID, Name: c.name, Attempt: 1, Phase: c.phase, Init: c.name == "setup"})
	}
	var group sync.WaitGroup
	w.reconcileChecks(t.Context(), &group, []converge.Assignment{a})
	m := w.memoryOf(a.ID)
	if m.Health != state.HealthHealthy {
		t.Errorf("the main container runs and has no health check, and its task is %q", m.Health)
	}
	if want := map[string]state.Health{"more": state.HealthHealthy, "proxy": state.HealthHealthy}; !maps.Equal(m.Beside, want) {
		t.Errorf("health beside it is %v, want %v", m.Beside, want)
	}
	w.containers[2].Phase, w.containers[3].Phase = converge.Exited, converge.Exited
	w.reconcileChecks(t.Context(), &group, []converge.Assignment{a})
	if len(m.checks) != 2 {
		t.Errorf("%d checks go on when no other container runs, want those of the main container", len(m.checks))
	}
}

// Checks start in different passes. If each retained its pass, memory would grow with the square of the tasks.
func TestCheckDoesNotRetainItsPass(t *testing.T) {
	w := New(Config{Inspector: &answering{}})
	w.containers = []converge.Container{{Task: "shop/app.1.1", Name: "app", Attempt: 1, Phase: converge.Running}}
	health := &manifest.Health{Test: []string{"CMD", "true"}, Interval: manifest.Duration(time.Hour)}
	view := new([64]byte)
	assigned := []converge.Assignment{{
		Task:       state.Task{ID: "shop/app.1.1", Desired: state.DesiredRun},
		Spec:       manifest.Service{Name: "app", Containers: []manifest.Container{{Name: "app", Health: health}}},
		MayMigrate: func() bool { return view[0] == 0 },
	}}
	weakPass, weakView := weak.Make(&assigned[0]), weak.Make(view)
	var group sync.WaitGroup
	t.Cleanup(group.Wait)
	w.reconcileChecks(t.Context(), &group, assigned)
	if got := w.memoryOf("shop/app.1.1").Health; got != state.HealthStarting {
		t.Fatalf("the task is %q, so no check runs", got)
	}
	runtime.GC()
	if weakPass.Value() != nil || weakView.Value() != nil {
		t.Error("the running check retains the assignments or the view of its pass")
	}
}

// When a container was started stays as long ago as it is, also when somebody sets the machine's clock: that takes a time with a reading of the monotonic clock.
func TestSteady(t *testing.T) {
	began := time.Now().Add(-time.Minute).Round(0)
	if at := withMonotonicClock(began); !at.Round(0).Equal(began) || !strings.Contains(at.String(), " m=") {
		t.Errorf("%s became %s", began, at)
	}
}

func TestHealthCheckUsesTheImageShell(t *testing.T) {
	for shell, want := range map[string]string{"": "/bin/sh -c check -U", "bash -ec": "bash -ec check -U"} {
		r := &answering{}
		health := manifest.Health{Test: []string{"CMD-SHELL", "check", "-U"}}
		err := New(Config{Inspector: r}).newProber(nil, "id", health, nil, strings.Fields(shell))(t.Context())
		if got := strings.Join(r.asked[0].Command, " "); err != nil || got != want {
			t.Errorf("ran %q, want %q: %v", got, want, err)
		}
	}
}

func TestEarlyProbesWaitForAReachableListener(t *testing.T) {
	for _, test := range []struct {
		socket, exposed   string
		hostNetwork, want bool
	}{
		{"", "53/udp", false, true},
		{"", "80/tcp", false, false},
		{"0100007F:0050", "80/tcp", false, false},
		{"00000000000000000000000001000000:0050", "80/tcp", false, false},
		{"00000000000000000000000000000000:0050", "80/tcp", true, true},
		{"00000000:1F90", "80/tcp", false, true},
		{"00000000:1F90", "80/tcp", true, false},
	} {
		dir := t.TempDir()
		table := "header\n0: " + test.socket + " 00000000:0000 0A\n1: 0200000A:0050 0300000A:9000 01\n"
		if err := os.WriteFile(filepath.Join(dir, "tcp"), []byte(table), 0o600); err != nil {
			t.Fatal(err)
		}
		if isListening(dir, []string{test.exposed}, test.hostNetwork) != test.want {
			t.Errorf("wrong result for %+v", test)
		}
	}
}

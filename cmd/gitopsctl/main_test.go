package main

import (
	"context"
	"embed"
	"errors"
	"flag"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var update = flag.Bool("update", false, "write what the commands print into the scripts; read the difference before you keep it")

func TestMain(m *testing.M) {
	time.Local = time.UTC
	testscript.Main(m, map[string]func(){
		"gitopsctl":     func() { scripted(false) },
		"gitopsctl-tty": func() { scripted(true) },
	})
}

// scripted is gitopsctl with a clock that stands, and with a terminal or without.
func scripted(tty bool) {
	env := system()
	env.now = func() time.Time { return scriptNow }
	env.inTTY, env.outTTY, env.errTTY = tty, tty, tty
	version = "v1.0.0"
	os.Exit(run(untilSignal(), os.Args[1:], env))
}

// TestScripts runs every script of testdata. In one, beside testscript's own commands:
//
//	world NAME|FILE…      start a daemon with that inside, of testdata/worlds or a file of the script, in place of the one before
//	network               let the daemon answer over the network, too, at $ADDRESS
//	restart               end the daemon when a feed of it waits for something to happen, and start it again
//	run CODE ARGUMENT…    run gitopsctl without a terminal; it must exit with CODE
//	tty CODE ARGUMENT…    the same at a terminal
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:             "testdata",
		UpdateScripts:   *update,
		ContinueOnError: true,
		Setup: func(e *testscript.Env) error {
			e.Setenv("GITOPSCTL_SOCKET", filepath.Join(e.WorkDir, "socket"))
			e.Setenv("XDG_CONFIG_HOME", filepath.Join(e.WorkDir, "config"))
			e.Setenv("SUDO_USER", "ann")
			e.Setenv("TZ", "UTC")
			e.Setenv("COLUMNS", "10000") // patterns match whole sentences; a script about the layout unsets it
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"world":   startWorld,
			"network": startNetwork,
			"restart": restartWorld,
			"run":     func(ts *testscript.TestScript, _ bool, args []string) { runCode(ts, "gitopsctl", args) },
			"tty":     func(ts *testscript.TestScript, _ bool, args []string) { runCode(ts, "gitopsctl-tty", args) },
		},
	})
}

//go:embed testdata/worlds
var worlds embed.FS

func runCode(ts *testscript.TestScript, program string, args []string) {
	if len(args) == 0 {
		ts.Fatalf("usage: run CODE [ARGUMENT…]")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := execute(ts, program, args[1:])
	if got != want {
		ts.Fatalf("gitopsctl %s: exit code %d, want %d", strings.Join(args[1:], " "), got, want)
	}
}

// inProcess lists the commands that need neither a working directory nor standard input. Scripts
// call them directly, because starting a process for each would take most of the test's time.
var inProcess = strings.Fields(`abort access approve audit diff events get history inspect job logs network node
	pause promote ps recommend refresh restart resume retry rollback rollout rotate status suspend sync token
	unpin volume`)

func execute(ts *testscript.TestScript, program string, args []string) int {
	if program == "gitopsctl" && len(args) > 0 && slices.Contains(inProcess, args[0]) {
		var out, errs strings.Builder
		defer func() { checkNextSteps(ts, out.String()+errs.String()) }()
		return run(context.Background(), args, environment{
			in: strings.NewReader(""), out: io.MultiWriter(ts.Stdout(), &out), err: io.MultiWriter(ts.Stderr(), &errs),
			getenv: ts.Getenv, now: func() time.Time { return scriptNow },
		})
	}
	err := ts.Exec(program, args...)
	checkNextSteps(ts, ts.ReadFile("stdout")+ts.ReadFile("stderr"))
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	ts.Check(err)
	return 0
}

// checkNextSteps fails a script whose output has a next step that cannot be pasted.
func checkNextSteps(ts *testscript.TestScript, output string) {
	if problems, _ := checkAdvice(strings.Join(nextStep.FindAllString(output, -1), "\n")); len(problems) > 0 {
		ts.Fatalf("%v", problems)
	}
}

func startWorld(ts *testscript.TestScript, _ bool, args []string) {
	text := ""
	for _, name := range args {
		if b, err := worlds.ReadFile("testdata/worlds/" + name + ".txt"); err == nil {
			text += string(b)
		} else {
			text += ts.ReadFile(name)
		}
	}
	w, err := newWorld(text)
	ts.Check(err)
	d := &daemon{world: w, dir: ts.Getenv("WORK")}
	if was, there := daemons.Load(ts.Getenv("GITOPSCTL_SOCKET")); there {
		was.(*daemon).stop(ts)
	}
	d.start(ts)
	daemons.Store(ts.Getenv("GITOPSCTL_SOCKET"), d)
	ts.Defer(func() { d.stop(ts) })
}

// daemons are those of all scripts, by socket.
var daemons sync.Map

// daemon is a world behind a socket.
type daemon struct {
	*world
	dir    string // of the script
	server *api.Server
	cancel context.CancelFunc
	ended  chan error
}

func (d *daemon) start(ts *testscript.TestScript) {
	socket := ts.Getenv("GITOPSCTL_SOCKET")
	srv := api.NewServer(api.Config{Socket: socket, Version: "v1.0.0", Node: "n1", Backend: d, Live: d, Planner: d,
		Routes: d.cannedRoutes(), Now: func() time.Time { return scriptNow }})
	d.server = srv
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1) // a restart makes another one
	d.cancel, d.ended = cancel, ended
	go func() {
		for {
			err := srv.Run(ctx)
			// A program that another script starts holds a copy of the lock's file, of the server before, until it has become itself.
			if err == nil || !strings.Contains(err.Error(), "another gitopsd is using") {
				ended <- err
				close(ended)
				return
			}
		}
	}()
	client := api.NewClient(socket)
	defer client.Close()
	ts.Check(wait.Retry(30*time.Second, func() error {
		select {
		case err := <-d.ended:
			d.ended <- err
			ts.Fatalf("the daemon ended: %v", err)
		default:
		}
		_, err := client.Version(ctx)
		return err
	}))
}

func (d *daemon) stop(ts *testscript.TestScript) {
	d.cancel()
	if err := <-d.ended; err != nil {
		ts.Logf("the daemon: %v", err)
	}
}

// daemonOf is the daemon of the script.
func daemonOf(ts *testscript.TestScript) *daemon {
	found, ok := daemons.Load(ts.Getenv("GITOPSCTL_SOCKET"))
	if !ok {
		ts.Fatalf("no daemon runs")
	}
	return found.(*daemon)
}

func startNetwork(ts *testscript.TestScript, _ bool, _ []string) {
	d := daemonOf(ts)
	authority, err := trust.NewAuthority("c-1", scriptNow.Add(-time.Hour))
	ts.Check(err)
	id, err := authority.Enroll("n1", trust.RoleServer, scriptNow)
	ts.Check(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	ts.Check(err)
	node, _ := d.View().Nodes.Get("n1")
	node.Value.Port = l.Addr().String()
	ts.Check(d.apply([]state.Item{{state.Set("n1", node.Value), state.Set("cluster", state.Cluster{ID: "c-1", Roots: string(authority.Roots().PEM())})}}))
	port, err := trust.NewPort(trust.Options{Listener: l, Identity: id, Now: func() time.Time { return scriptNow }}, trust.Route{Proto: api.Proto})
	ts.Check(err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 2)
	go func() { ended <- port.Run(ctx) }()
	go func() { ended <- d.server.Serve(ctx, port.Listener(api.Proto), api.Remote) }()
	ts.Setenv("ADDRESS", l.Addr().String())
	ts.Check(os.WriteFile(ts.MkAbs("roots.pem"), authority.Roots().PEM(), 0o644))
	ts.Defer(func() {
		cancel()
		for range 2 {
			if err := <-ended; err != nil {
				ts.Logf("the network: %v", err)
			}
		}
	})
}

func restartWorld(ts *testscript.TestScript, _ bool, _ []string) {
	d := daemonOf(ts)
	ts.Check(wait.Retry(30*time.Second, func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		if !d.watched {
			return errors.New("no client watches the daemon")
		}
		return nil
	}))
	d.stop(ts)
	ts.Check(d.apply(d.onStart))
	d.start(ts)
}

// TestEveryCommandHasAScriptAndHelp walks the commands, so that none is added without a script of its name and a long help with its exit
// codes.
func TestEveryCommandHasAScriptAndHelp(t *testing.T) {
	c := &cli{environment: environment{getenv: func(string) string { return "" }, now: time.Now, in: strings.NewReader(""), out: io.Discard, err: io.Discard}}
	for _, cmd := range c.root().Commands() {
		if cmd.Name() == "help" || cmd.Hidden {
			continue
		}
		if found, _ := filepath.Glob(filepath.Join("testdata", cmd.Name()+"*.txtar")); len(found) == 0 {
			t.Errorf("no script testdata/%s*.txtar", cmd.Name())
		}
		leaves := cmd.Commands()
		if len(leaves) == 0 {
			leaves = append(leaves, cmd)
		}
		for i := 0; i < len(leaves); i++ {
			if leaf := leaves[i]; leaf.HasSubCommands() {
				leaves = append(leaves, leaf.Commands()...)
			} else if !strings.Contains(leaf.Long, "Exit codes") {
				t.Errorf("the help of %q names no exit codes", leaf.CommandPath())
			}
		}
	}
}

// TestHelp pins the help of each command.
func TestHelp(t *testing.T) {
	c := &cli{environment: environment{getenv: func(string) string { return "" }}}
	paths := [][]string{nil}
	for _, cmd := range c.root().Commands() {
		if cmd.Name() == "help" || cmd.Hidden {
			continue
		}
		paths = append(paths, []string{cmd.Name()})
		for _, sub := range cmd.Commands() {
			paths = append(paths, []string{cmd.Name(), sub.Name()})
			for _, leaf := range sub.Commands() {
				paths = append(paths, []string{cmd.Name(), sub.Name(), leaf.Name()})
			}
		}
	}
	for _, p := range paths {
		name := strings.Join(append([]string{"gitopsctl"}, p...), "-")
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			env := environment{in: strings.NewReader(""), out: &out, err: &out, getenv: func(string) string { return "" }, now: time.Now}
			if code := run(t.Context(), append(p, "--help"), env); code != 0 {
				t.Fatalf("exit code %d: %s", code, out.String())
			}
			golden.File(t, filepath.Join("testdata", "help", name+".txt"), out.String(), *update)
		})
	}
}

// TestSignals: what a signal ends is silent, and has the exit code that a shell gives to a program that the signal killed.
func TestSignals(t *testing.T) {
	for number, want := range map[syscall.Signal]int{syscall.SIGINT: 130, syscall.SIGTERM: 143} {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(signaled{number})
		var out strings.Builder
		env := environment{in: strings.NewReader(""), out: &out, err: &out, getenv: func(string) string { return "" }, now: time.Now}
		if code := run(ctx, []string{"logs", "-f", "shop"}, env); code != want || out.Len() > 0 {
			t.Errorf("%s: exit code %d, want %d; it says %q", number, code, want, out.String())
		}
	}
}

package main

import (
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cmd/internal/reference"
	"github.com/gitopsd/gitopsd/cmd/internal/service"
	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var update = flag.Bool("update", false, "rewrite the reference and add new commands and flags to the golden list")

func TestReferenceIsCurrent(t *testing.T) {
	golden.File(t, "../../docs/reference/gitopsd.md", reference.Markdown(command("test")), *update)
}

func TestCommandsAndFlagsOnlyGrow(t *testing.T) {
	golden.Grows(t, "testdata/commands.txt", reference.Surface(command("test")), *update)
}

func TestEveryCommandHasAnExample(t *testing.T) {
	for _, cmd := range command("test").Commands() {
		if !cmd.Hidden && cmd.Example == "" {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
	}
}

// parseWith parses the arguments of one command, with defaults from a settings file.
func parseWith(t *testing.T, file string, sub func(*options) *cobra.Command, args ...string) (*options, *cobra.Command) {
	t.Helper()
	o, root := new(options), new(cobra.Command)
	o.addGlobalFlags(root.PersistentFlags())
	cmd := sub(o)
	root.AddCommand(cmd)
	if err := cmd.ParseFlags(args); err != nil {
		t.Fatal(err)
	}
	if err := o.loadDefaults(cmd, func() string { return file }); err != nil {
		t.Fatal(err)
	}
	return o, cmd
}

func TestInstalledSettingsReachOtherCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	dir, _ := os.Getwd()
	file := filepath.Join(dir, "settings")
	want, cmd := parseWith(t, file, installCmd, "--data-dir=data", "--source=.", "--yes", "--bind=[::1]:80",
		"--pool=10.1.0.0/16,10.2.0.0/16", "--engine-label=a=1,b=2", "--generic-resource=gpu=2", "--interval=90s",
		`--name=a "b" $c`)
	settings, err := settingsOf(cmd.Flags())
	if err == nil {
		err = service.UpdateSettings(file, settings)
	}
	if err != nil {
		t.Fatal(err)
	}
	want.dataDir, want.source.URL = filepath.Join(dir, "data"), dir
	if got, _ := parseWith(t, file, checkCmd); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	if got, cmd := parseWith(t, file, recoverCmd); got.dataDir != want.dataDir || cmd.Flags().Changed("yes") {
		t.Error("recover must take the data directory from the settings, but not --yes")
	}
	if got, _ := parseWith(t, file, checkCmd, "--data-dir=/other"); got.source.URL != "" {
		t.Error("an agent with another data directory took the service's source")
	}
	t.Setenv("GITOPSD_NAME", "variable")
	t.Setenv("GITOPSD_BIND", "variable")
	if got, _ := parseWith(t, file, checkCmd, "--bind=flag"); got.name != "variable" || got.bind != "flag" {
		t.Errorf("wrong precedence: name %q, bind %q", got.name, got.bind)
	}
}

func TestSourceWithoutTLSNeedsItsHost(t *testing.T) {
	for hosts, isAllowed := range map[string]bool{"": false, "gitea.lan:5000": false, "a:1,gitea.lan:3000": true} {
		o, _ := parseWith(t, filepath.Join(t.TempDir(), "none"), installCmd,
			"--source=http://gitea.lan:3000/o/r.git", "--plain-http="+hosts)
		got, err := o.initial()
		if isAllowed && (err != nil || !got[0].PlainHTTP) {
			t.Errorf("--plain-http %s: %v", hosts, err)
		} else if !isAllowed && (err == nil || !strings.Contains(err.Error(), "--plain-http gitea.lan:3000")) {
			t.Errorf("--plain-http %s: the refusal should name the flag and its value: %v", hosts, err)
		}
	}
}

func TestOverlayIsRemembered(t *testing.T) {
	s := state.New()
	if _, err := s.Try(time.Now(), []state.Item{{
		state.Put("cluster", 0, state.Cluster{Overlay: "vxlan on port 4789"}), state.Put("n-1", 0, state.Node{}),
	}}); err != nil {
		t.Fatal(err)
	}
	for _, given := range []bool{false, true} {
		o := &options{overlay: "wireguard", overlayPort: 7442, overlayGiven: given}
		o.adoptOverlay(s.View())
		if _, _, err := o.record(s.View(), nil, "n-1", state.Node{}, nil); (err != nil) != given {
			t.Errorf("--overlay wireguard given: %t; error: %v", given, err)
		}
	}
}

func TestPickLastBlock(t *testing.T) {
	for taken, want := range map[string]string{
		"10.210.0.0/19":   "10.211.224.0/19",
		"10.211.255.0/24": "10.211.192.0/19",
		"10.211.0.0/16":   "10.210.224.0/19",
		"10.0.0.0/8":      "172.16.224.0/19",
	} {
		pool := []netip.Prefix{netip.MustParsePrefix("10.210.0.0/15"), netip.MustParsePrefix("172.16.0.0/16")}
		if got, err := pickLastBlock(pool, []netip.Prefix{netip.MustParsePrefix(taken)}, 19); got.String() != want {
			t.Errorf("with %s taken: %s, %v; want %s", taken, got, err, want)
		}
	}
}

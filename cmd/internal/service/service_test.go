package service

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newMachine returns a service on an empty system with a release in source, and its systemctl calls.
func newMachine(t *testing.T, source string) (Service, *[]string) {
	calls := new([]string)
	s := Service{Name: "gitopsd", Root: t.TempDir()}
	s.Systemctl = func(_ context.Context, args ...string) (string, error) {
		*calls = append(*calls, strings.Join(args, " "))
		return "", nil
	}
	must(t, os.MkdirAll(s.path("/run/systemd/system"), 0o755))
	for _, name := range []string{
		"gitopsd", "gitopsctl", "gitops-keeper", "gitops-ingress", "share/man/man1/gitopsd.1.gz",
	} {
		must(t, writeFile(s.path(source, name), strings.NewReader(name), 0o755))
	}
	return s, calls
}

func files(s Service) (list []string) {
	fs.WalkDir(os.DirFS(s.Root), ".", func(path string, d fs.DirEntry, err error) error {
		if !d.IsDir() {
			list = append(list, path)
		}
		return err
	})
	return list
}

func succeed() error { return nil }

func TestUninstallUndoesInstall(t *testing.T) {
	s, calls := newMachine(t, "/release")
	before := files(s)
	for range 2 {
		must(t, s.Install(t.Context(), s.path("/release"), "/opt/g"))
	}
	installed := files(s)
	if len(installed) != len(before)+7 || prefixOf(s.path(unitDir, "gitopsd.service")) != "/opt/g" {
		t.Errorf("installed %v", installed)
	}
	if err := s.Uninstall(t.Context(), func() error { return io.EOF }); err == nil || !slices.Equal(files(s), installed) {
		t.Errorf("after a failed teardown: %v, %v", err, files(s))
	}
	*calls = nil
	must(t, s.Uninstall(t.Context(), func() error { *calls = append(*calls, "teardown"); return nil }))
	must(t, s.Uninstall(t.Context(), succeed))
	want := "disable --now gitopsd.service, disable --now gitopsd-shutdown.service, teardown, daemon-reload"
	if got := strings.Join(*calls, ", "); got != want || !slices.Equal(files(s), before) {
		t.Errorf("ran %s and left %v", got, files(s))
	}
}

func TestInstancesShareThePrograms(t *testing.T) {
	first, _ := newMachine(t, "/release")
	second := first
	second.Name = "gitopsd-two"
	must(t, second.Install(t.Context(), first.path("/release"), "/usr/local"))
	before := files(first)
	must(t, first.Install(t.Context(), first.path("/release"), "/usr/local"))
	must(t, first.Uninstall(t.Context(), succeed))
	if !slices.Equal(files(first), before) {
		t.Errorf("files are %v, want %v", files(first), before)
	}
	unit, _ := os.ReadFile(first.path(unitDir, "gitopsd-two.service"))
	for _, want := range []string{"gitopsd --instance two run", "=-/etc/default/gitopsd-two", "gitopsd-two-shutdown"} {
		if !strings.Contains(string(unit), want) {
			t.Errorf("the unit lacks %q:\n%s", want, unit)
		}
	}
}

func TestFilesOfOthersStay(t *testing.T) {
	for name, c := range map[string]struct{ existing, source, refusal string }{
		"package":              {packageUnit, "/usr/bin", "<nil>"},
		"archive over package": {packageUnit, "/release", "installed from a package"},
		"operator's unit":      {unitDir + "/gitopsd.service", "/usr/local/bin", "move it away"},
	} {
		s, _ := newMachine(t, c.source)
		must(t, writeFile(s.path(c.existing), strings.NewReader("ExecStart=/usr/local/bin/gitopsd run"), 0o644))
		before := files(s)
		err := s.Install(t.Context(), s.path(c.source), "/usr/local")
		if !strings.Contains(fmt.Sprint(err), c.refusal) || !slices.Equal(files(s), before) {
			t.Errorf("%s: install: %v, %v", name, err, files(s))
		}
		if err := s.Uninstall(t.Context(), succeed); err != nil || !slices.Equal(files(s), before) {
			t.Errorf("%s: uninstall: %v, %v", name, err, files(s))
		}
	}
}

func TestSettings(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gitopsd")
	const kept = "#GITOPSD_X=1\nHTTPS_PROXY=x\nGITOPSD_A=1\nGITOPSD_A = 'a b'\n"
	const awkward = `a "b" \$c #d`
	must(t, os.WriteFile(path, []byte(kept+"GITOPSD_B=old\nGITOPSD_TOKEN=t"), 0o644))
	must(t, UpdateSettings(path, map[string]string{"GITOPSD_B": awkward, "GITOPSD_TOKEN": ""}))
	if got, err := ReadSettings(path); !slices.Equal(got, []string{"GITOPSD_A=a b", "GITOPSD_B=" + awkward}) {
		t.Errorf("read %q, %v", got, err)
	}
	text, _ := os.ReadFile(path)
	if info, _ := os.Stat(path); !strings.HasPrefix(string(text), kept) || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %s, content:\n%s", info.Mode(), text)
	}
	if UpdateSettings(path, map[string]string{"GITOPSD_A": "a\nb"}) == nil {
		t.Error("a line break was accepted")
	}
	must(t, os.WriteFile(path, []byte("\nGITOPSD_TOKEN=\"hunter2"), 0o600))
	_, err := ReadSettings(path)
	if got := fmt.Sprint(err); !strings.HasPrefix(got, path+":2:") || strings.Contains(got, "hunter2") {
		t.Errorf("unterminated quote: %v", err)
	}
}

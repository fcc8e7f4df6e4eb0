package hook

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCommand(t *testing.T) {
	t.Setenv("GITOPSD_TOKEN", "join-token")
	dir := filepath.Join(t.TempDir(), "hooks")
	c := Command{Path: filepath.Join(dir, "hook"), Log: filepath.Join(dir, "hook.log")}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(c.Path, []byte("#!/bin/sh\ncat\necho \"[$GITOPSD_TOKEN]\"\nexit 3\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	err := c.run(t.Context(), []byte("private"))
	if err == nil || !strings.Contains(err.Error(), "exit status 3") || strings.Contains(err.Error(), "private") {
		t.Errorf("got %v; want the exit status without the output", err)
	}
	if log, _ := os.ReadFile(c.Log); string(log) != "private\n[]\n" {
		t.Errorf("the log has %q", log)
	}
	for _, path := range []string{c.Path, dir} {
		os.Chmod(path, 0o770)
		if _, err := c.resolve(); err == nil {
			t.Errorf("the command was accepted although a group can write %s", path)
		}
		os.Chmod(path, 0o700)
	}
}

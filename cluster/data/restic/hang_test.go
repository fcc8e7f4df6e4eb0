package restic

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// backUpWith runs a backup with a script in place of restic, and fails the test unless it returns.
func backUpWith(t *testing.T, repo Repository, script string) error {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	script = "#!/bin/sh\ntest $1 = version && echo restic 0.18.1 && exit\n" + script
	if err := os.WriteFile(filepath.Join(dir, "restic"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	result := make(chan error, 1)
	go func() { result <- repo.Backup(t.Context(), new(api.Snapshot), Input{}, func(_, _ int64) {}) }()
	wait.Until(t, 30*time.Second, "the backup to return", func() bool { return len(result) > 0 })
	return <-result
}

// A write to a frozen file system ignores every signal.
func TestProcessThatCannotBeKilledIsAbandoned(t *testing.T) {
	dir := t.TempDir()
	shell := func(script string) error {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		return cmd.Run()
	}
	if err := shell("mkdir nas; truncate -s 8M disk; mkfs.ext4 -q disk; mount -o loop disk nas"); err != nil {
		t.Skip("needs a loop device: ", err)
	}
	t.Cleanup(func() {
		if err := shell("fsfreeze -u nas; umount -l nas"); err != nil {
			t.Error(err)
		}
	})
	if err := shell("fsfreeze -f nas"); err != nil {
		t.Fatal(err)
	}
	err := backUpWith(t, Repository{StallLimit: time.Second}, ": >"+dir+"/nas/lock")
	if !errors.Is(err, errStalled) {
		t.Errorf("got %v, want a stall", err)
	}
}

// Each process is within the limit, but together they make no progress.
func TestRetriesForALockShareTheStallLimit(t *testing.T) {
	repo := Repository{StallLimit: 4 * time.Second}
	if err := backUpWith(t, repo, "sleep 3; test $1 = unlock || exit 11"); !errors.Is(err, errStalled) {
		t.Errorf("got %v, want a stall", err)
	}
}

func TestSlowProgressIsNoStall(t *testing.T) {
	script := `for n in 1 2 3 4 5 6 7 8; do echo '{"message_type":"status","bytes_done":'$n'}'; sleep .5; done
		echo '{"message_type":"summary","snapshot_id":"0123456789abcdef"}'`
	if err := backUpWith(t, Repository{StallLimit: 3 * time.Second}, script); err != nil {
		t.Error(err)
	}
}

func TestErrorsHaveNoTerminalCodes(t *testing.T) {
	const script = `printf '\033[2Ksignal received\r\n\033[2K{"message":"it \\u001b[1mbroke"}' >&2; exit 1`
	err := backUpWith(t, Repository{}, script)
	if err == nil || !strings.HasSuffix(err.Error(), ": signal received; it broke") {
		t.Errorf("got %q", err)
	}
}

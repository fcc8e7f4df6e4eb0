package restic

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// installScript replaces restic by a shell script, and returns the file that lists its calls.
func installScript(t *testing.T, script string) (calls string) {
	t.Helper()
	dir := t.TempDir()
	calls = filepath.Join(dir, "calls")
	t.Setenv("PATH", dir)
	script = "#!/bin/sh\ntest $1 = version && echo restic 0.18.1 && exit\necho \"$*\" >>" + calls + "\n" + script + "\n"
	if err := os.WriteFile(filepath.Join(dir, "restic"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return calls
}

func TestOnlyARepositoryThatAnswersIsDamaged(t *testing.T) {
	const missing = "ReadFull(<data/7cf1dd2ed9>): open r/data/7c/7cf1dd2ed9: no such file or directory"
	for name, c := range map[string]struct {
		failing, message string
		isDamage         bool
	}{
		"corrupt file":      {"dump", "decrypting blob <data/1e954454> from 7cf1dd2e failed: ciphertext verification failed", true},
		"corrupt directory": {"ls", "decrypting blob <tree/d9edcc08> from 2157d51e failed: ciphertext verification failed", true},
		"missing pack":      {"dump", missing, true},
		"truncated pack":    {"dump", "ReadFull(<data/7cf1dd2ed9>): file is too short", true},
		"truncated object":  {"dump", "ReadFull(<data/7cf1dd2ed9>): restic-file-too-short", true},
		"corrupt index":     {"ls", "LoadRaw(<index/4d417755b1>): invalid data returned", true},
		"missing index":     {"ls", "id e7c9b3d10b not found in repository", true},
		"unmounted":         {"dump|cat", missing, false},
		"connection lost":   {"dump", "ReadFull(<data/7cf1dd2ed9>): connect: connection refused", false},
		"no permission":     {"dump", "ReadFull(<data/7cf1dd2ed9>): Access Denied", false},
	} {
		t.Run(name, func(t *testing.T) {
			installScript(t, "case $1 in "+c.failing+") echo '"+c.message+"' >&2; exit 1;; esac")
			err := new(Repository).Verify(t.Context(), "0123abcd", io.Discard)
			if _, isDamage := errors.AsType[DamageError](err); err == nil || isDamage != c.isDamage {
				t.Errorf("got %v, as damage: %t", err, isDamage)
			}
		})
	}
}

func TestBackupAfterARepairReadsAllFiles(t *testing.T) {
	for message, want := range map[string]string{
		"parts of /a not found in the repository index; storing the file again":  "backup forget backup",
		"/a: tree d9edcc08 is not known; the repository could be damaged":        "backup forget backup",
		"/a: tree d9edcc08 could not be loaded; the repository could be damaged": "backup",
		"open /a: permission denied":                                             "backup",
	} {
		calls := installScript(t, `echo '{"message_type":"summary","snapshot_id":"0123abcd"}'
case "$*" in forget*|*--force*) exit;; esac; echo '`+message+`' >&2; exit 3`)
		err := new(Repository).Backup(t.Context(), &api.Snapshot{}, Input{}, func(int64, int64) {})
		text, _ := os.ReadFile(calls)
		var commands []string
		for line := range strings.Lines(string(text)) {
			commands = append(commands, strings.Fields(line)[0])
		}
		if got := strings.Join(commands, " "); got != want || errors.Is(err, ErrIncomplete) != (want == "backup") {
			t.Errorf("after %q: ran %q, want %q; error %v", message, got, want, err)
		}
	}
}

func TestOnlyABackupCanBeIncomplete(t *testing.T) {
	installScript(t, "echo 'unable to remove <snapshot/0123abcd>' >&2; exit 3")
	err := new(Repository).run(t.Context(), nil, nil, "forget", "0123abcd")
	if err == nil || errors.Is(err, ErrIncomplete) || !strings.Contains(err.Error(), "unable to remove") {
		t.Errorf("got %v", err)
	}
}

package main

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"golang.org/x/sys/unix"
)

func TestJournalGetsPriorities(t *testing.T) {
	stream, err := os.Create(filepath.Join(t.TempDir(), "stream"))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	t.Setenv("JOURNAL_STREAM", "1:1") // inherited from a service that has redirected its output
	fmt.Fprintln(withPriorities(stream), "plain")
	var info unix.Stat_t
	unix.Fstat(int(stream.Fd()), &info)
	t.Setenv("JOURNAL_STREAM", fmt.Sprintf("%d:%d", info.Dev, info.Ino))
	log := slog.New(slog.NewTextHandler(withPriorities(stream), nil))
	log.Info("one", "quoted", "a level=WARN b")
	log.Warn("two")
	log.Error("three")
	fmt.Fprintln(withPriorities(stream), "gitopsd: four\nfive")
	got, _ := os.ReadFile(stream.Name())
	if !regexp.MustCompile(`^plain\n<6>.*one.*\n<4>.*two\n<3>.*three\n<3>gitopsd: four\n<3>five\n$`).Match(got) {
		t.Errorf("got:\n%s", got)
	}
}

func TestAgentLowersOnlyTheDefaultOOMScore(t *testing.T) {
	file := filepath.Join(t.TempDir(), "oom_score_adj")
	for before, want := range map[string]string{"0\n": "-500", "200\n": "200\n", "-900\n": "-900\n"} {
		os.WriteFile(file, []byte(before), 0o600)
		lowerOOMScore(file)
		if got, _ := os.ReadFile(file); string(got) != want {
			t.Errorf("%q became %q", before, got)
		}
	}
}

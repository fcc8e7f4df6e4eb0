package containerd

import (
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestLogIsLimitedWhileContainerdRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Supervisor{Dir: t.TempDir()}
		go s.limitLogUntil(t.Context(), nil, slog.New(slog.DiscardHandler))
		for size, want := range map[int64]int64{100: 100, maxOwnLog + 1: 0} {
			if err := os.WriteFile(s.LogFile(), make([]byte, size), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(24 * time.Hour)
			synctest.Wait()
			if info, err := os.Stat(s.LogFile()); err != nil || info.Size() != want {
				t.Errorf("a log of %d bytes became %+v, %v", size, info, err)
			}
		}
	})
}

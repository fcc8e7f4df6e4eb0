package builder

import (
	"context"
	"testing"
)

func TestWatchDisk(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	enough, full := watchDisk(ctx, t.TempDir(), 1), watchDisk(ctx, t.TempDir(), 1<<62)
	if enough != nil || full == nil {
		t.Errorf("with enough space: %v; without: %v", enough, full)
	}
}

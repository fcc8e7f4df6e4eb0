package restic

import (
	"errors"
	"fmt"
	"testing"
)

func TestOnlyAFailureToOpenIsUnreachable(t *testing.T) {
	for err, want := range map[error]bool{
		fmt.Errorf("repository nas: %w", errNoRepository):                                          true,
		fmt.Errorf("%w: Stat(<config/>) returned error, retrying: connection refused", errStalled): true,
		errors.New("restic failed (exit status 1): Fatal: unable to open repository at sftp:nas"):  true,
		fmt.Errorf("%w: open /data/config: permission denied", ErrIncomplete):                      false,
		errStalled: false,
		nil:        false,
	} {
		if IsUnreachable(err) != want {
			t.Errorf("%v: want %t", err, want)
		}
	}
}

package restic

import (
	"context"
	"errors"
	"io"
	"regexp"
)

// This file tells damage in a repository from other failures. restic has no exit code for it.

// DamageError means that a repository answers, but that data of a snapshot is corrupt or missing in it.
type DamageError struct{ error }

func (e DamageError) Unwrap() error { return e.error }

// damageReport matches what restic prints about a corrupt block, about one that the index lacks, and about a file of the
// repository that is corrupt, missing or truncated. Semicolons separate its lines.
var damageReport = regexp.MustCompile(`ciphertext verification failed|wrong data returned|decompressing blob|` +
	`id [0-9a-f]+ not found in repository|<(data|tree)/[0-9a-f]+> not found in repository|` +
	`<(data|index)/[0-9a-f]+>[^;]*(invalid data returned|no such file|does not exist|too.short)`)

// lostParent matches what a backup prints if a repair has removed blocks of the snapshot that it compares with.
var lostParent = regexp.MustCompile(`not found in the repository index|is not known; the repository could be damaged`)

// read runs a command that reads the data of a snapshot, and marks its error if that shows damage.
func (r *Repository) read(ctx context.Context, stdout io.Writer, args ...string) error {
	err := r.run(ctx, nil, stdout, args...)
	// Files are also missing on a disk that has just been unmounted.
	if err != nil && damageReport.MatchString(err.Error()) && r.Ping(ctx) == nil {
		return DamageError{err}
	}
	return err
}

// Verify reads and authenticates all of a snapshot from the repository. It writes the data to w.
func (r *Repository) Verify(ctx context.Context, id string, w io.Writer) error {
	// The dump skips a directory that it cannot read, and still succeeds.
	if err := r.read(ctx, nil, "ls", "--quiet", "--no-cache", id); err != nil {
		return err
	}
	return r.Dump(ctx, id, "/", w)
}

// hasLostParent reports whether a backup is incomplete because of such a repair. It then has to read all files.
func hasLostParent(err error) bool {
	return errors.Is(err, ErrIncomplete) && lostParent.MatchString(err.Error())
}

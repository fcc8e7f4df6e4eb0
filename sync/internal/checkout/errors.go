package checkout

import (
	"errors"
	"fmt"
	"io/fs"
)

// ErrOutside reports that a path leaves the repository after its symbolic links are resolved.
var ErrOutside = errors.New("the path is outside the repository")

// omittedError is a path that the commit has but the checkout lacks, such as a submodule or a dangling link. It
// must not be mistaken for a deleted file.
type omittedError struct{ path string }

func (e omittedError) Error() string {
	return fmt.Sprintf("%s is in the commit but was omitted from the checkout; "+
		"see the source's notices in `gitopsctl status`", e.path)
}

// LimitError reports a file or a set of files that exceeds a limit.
type LimitError struct{ message string }

func (e LimitError) Error() string { return e.message }

// UnusableError is an entry of the commit whose real content is not available.
type UnusableError struct{ Rule, message string }

func (e UnusableError) Error() string { return e.message }

// WithoutPath removes the path from a file system error, because it would reveal where the checkout is stored.
func WithoutPath(err error) error {
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return pe.Err
	}
	return err
}

// linkError is a symbolic link that a stack names, and that the checkout of a commit cannot have.
type linkError struct{ path, target string }

func (e linkError) Error() string {
	return fmt.Sprintf("%s is a symbolic link to %.200q, which is not in the commit or contains the link; "+
		"name the target directly", e.path, e.target)
}

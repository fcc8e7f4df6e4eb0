package containerd

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc/status"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// kindError is a message with one of package worker's error kinds.
type kindError struct {
	text string
	kind error
}

func (e *kindError) Error() string        { return e.text }
func (e *kindError) Is(target error) bool { return errors.Is(e.kind, target) }

func permanent(format string, args ...any) error {
	return &kindError{text: fmt.Sprintf(format, args...), kind: runtime.ErrPermanent}
}

func withKind(kind error, format string, args ...any) error {
	return &kindError{text: fmt.Sprintf(format, args...), kind: kind}
}

// wrap prefixes an error with the operation, and translates containerd's error kinds to the worker's.
func wrap(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	tried := fmt.Sprintf(format, args...)
	err = native(err)
	if isKind(err) {
		return fmt.Errorf("%s: %w", tried, err)
	}
	if full := diskFull(err, tried); full != nil {
		return full
	}
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errdefs.IsCanceled(err), errdefs.IsDeadlineExceeded(err):
		return fmt.Errorf("%s: %w", tried, err)
	case errdefs.IsNotFound(err):
		return withKind(runtime.ErrNotFound, "%s: %s", tried, plain(err))
	case errdefs.IsUnavailable(err):
		return withKind(runtime.ErrUnavailable, "%s: containerd is not responding: %s", tried, plain(err))
	}
	return fmt.Errorf("%s: %s", tried, plain(err))
}

// native converts a gRPC status to the matching errdefs error. It returns other errors unchanged.
func native(err error) error {
	if _, remote := status.FromError(err); remote {
		return errgrpc.ToNative(err)
	}
	return err
}

func isKind(err error) bool {
	var k *kindError
	return errors.As(err, &k)
}

// plain returns an error's message without the gRPC prefixes.
func plain(err error) string {
	text := err.Error()
	if i := strings.LastIndex(text, "rpc error: code = "); i >= 0 {
		if _, rest, ok := strings.Cut(text[i:], " desc = "); ok {
			text = rest
		}
	}
	return text
}

// commandHint is the fix for a missing main program. It does not apply to exec or health checks.
const commandHint = ": check `command:` and `entrypoint:`"

// startError explains why a container's program did not start. It matches runc's messages, because runc has no error
// codes.
func startError(err error, program, notFoundHint string) error {
	text := plain(native(err))
	low := strings.ToLower(text)
	exec := strings.Contains(low, "exec:") || strings.Contains(low, "exec ") || strings.Contains(low, "executable")
	switch {
	case strings.Contains(low, "executable file not found"), exec && strings.Contains(low, "no such file or directory"):
		return permanent("the image has no executable %q%s (%s)", program, notFoundHint, lastPart(text))
	case exec && strings.Contains(low, "permission denied"):
		return permanent("%q cannot be executed, permission denied: check its mode, and that no noexec mount covers it (%s)",
			program, lastPart(text))
	case exec && strings.Contains(low, "is a directory"):
		return permanent("%q is a directory, not a program (%s)", program, lastPart(text))
	case strings.Contains(low, "exec format error"):
		return permanent("%q is built for a different architecture, or is a script without a #! line (%s)", program, lastPart(text))
	}
	return nil
}

var mountMismatch = regexp.MustCompile(`to rootfs at "([^"]+)".*not a directory`)

// mountMismatchError explains runc's refusal to mount a directory on a file, or the reverse. It returns nil for other errors.
func mountMismatchError(err error) error {
	m := mountMismatch.FindStringSubmatch(err.Error())
	if m == nil {
		return nil
	}
	return fmt.Errorf("cannot mount %s: one side is a file and the other a directory, as when the source is missing; "+
		"commit the file, or correct the path", m[1])
}

// lastPart is the end of a long chain of wrapped errors, where the cause is.
func lastPart(text string) string {
	text = strings.TrimSuffix(text, ": unknown")
	for _, mark := range []string{"unable to start container process: ", "OCI runtime exec failed: ", "OCI runtime create failed: "} {
		if i := strings.LastIndex(text, mark); i >= 0 {
			return text[i+len(mark):]
		}
	}
	return text
}

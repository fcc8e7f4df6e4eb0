package runtime

import "errors"

var (
	// ErrNotFound means that the container or image is not on this node.
	ErrNotFound = errors.New("not found on this node")
	// ErrPermanent means that a retry with the same spec fails too, for example because the command does not exist or
	// the image lacks the platform.
	ErrPermanent = errors.New("permanent failure")
	// ErrImageMissing means that the registry has no such image or tag. It may still be pushed.
	ErrImageMissing = errors.New("image not found in the registry")
	// ErrImageDenied means that the registry requires other credentials, or hides that it has no such image.
	ErrImageDenied = errors.New("registry denied access")
	// ErrSurvivedKill means that a container still has a process some time after SIGKILL.
	ErrSurvivedKill = errors.New("a process survived SIGKILL")
	// ErrUnavailable means that the runtime or a registry does not respond. A retry may succeed.
	ErrUnavailable = errors.New("not responding")
	// ErrRateLimited accompanies the ErrUnavailable of a registry that has responded with status 429.
	ErrRateLimited = errors.New("rate limited")
)

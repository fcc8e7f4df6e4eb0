// Package bytesize parses sizes in the notation of Docker, where all units are powers of 1024.
package bytesize

import (
	"fmt"

	units "github.com/docker/go-units"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Parse reads a size such as 64m, 1gb or 1024. An empty string is 0.
func Parse(s string) (manifest.Bytes, error) {
	if s == "" {
		return 0, nil
	}
	n, err := units.RAMInBytes(s)
	if err != nil {
		return 0, fmt.Errorf("invalid size %q; use a value such as 64m", s)
	}
	return manifest.Bytes(n), nil
}

//go:build !linux

package volume

import (
	"errors"

	"github.com/moby/sys/mountinfo"
)

func readMounts() ([]*mountinfo.Info, error) { return nil, errors.ErrUnsupported }

//go:build !linux

package adopt

import (
	"context"
	"errors"
	"io/fs"
	"os/exec"
)

// Nodes run Linux, so New fails on other systems before any of these is called.

func detach(*exec.Cmd)                               {}
func lockDir(string) (func(), error)                 { return nil, errors.ErrUnsupported }
func copyTree(context.Context, string, string) error { return errors.ErrUnsupported }
func writeDurably(string, []byte) error              { return errors.ErrUnsupported }
func moveDurably(string, string) error               { return errors.ErrUnsupported }
func copyOwner(fs.FileInfo, string) error            { return errors.ErrUnsupported }
func diskUsage(string) int64                         { return 0 }
func checkSpace([]transfer) error                    { return errors.ErrUnsupported }
func isSameDevice(string, string) bool               { return true }

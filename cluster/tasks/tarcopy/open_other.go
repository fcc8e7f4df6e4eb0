//go:build !linux

package tarcopy

import "os"

func openOrdinary(root *os.Root, name string) (*os.File, error) { return root.Open(name) }

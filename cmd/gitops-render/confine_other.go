//go:build !linux

package main

// confine does nothing on systems that only run gitopsctl. The program still reads files only through its caller,
// which also downloads all remote input.
func confine() error { return nil }

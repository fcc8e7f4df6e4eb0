package tasklog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// This file tells a program's own last lines from those of its shutdown. The time of an empty file records the stop.

func stopFile(dir string, attempt int) string {
	return filepath.Join(dir, fmt.Sprintf("%06d.stop", attempt))
}

// stopTime returns when an attempt was told to stop, or zero if it was not.
func stopTime(dir string, attempt int) time.Time {
	info, err := os.Stat(stopFile(dir, attempt))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// MarkStop records that the newest attempt of the log in dir is about to be stopped.
func MarkStop(dir string) error {
	list, err := segments(dir)
	if err != nil || len(list) == 0 {
		return err
	}
	newest := list[len(list)-1].attempt
	old, _ := filepath.Glob(filepath.Join(dir, "*.stop")) // an odd name of dir only leaves empty files
	for _, name := range old {
		if name < stopFile(dir, newest-1) {
			removeErr := os.Remove(name)
			err = errors.Join(err, removeErr)
		}
	}
	f, createErr := os.OpenFile(stopFile(dir, newest), os.O_CREATE|os.O_EXCL|os.O_WRONLY, fileMode)
	if errors.Is(createErr, fs.ErrExist) {
		return err
	} else if createErr != nil {
		return createErr
	}
	now := time.Now() // the kernel's clock for files is too coarse
	closeErr := f.Close()
	timeErr := os.Chtimes(f.Name(), now, now)
	return errors.Join(err, closeErr, timeErr)
}

// BeforeFailure limits a query to the attempt that shows why a container has failed, up to its stop. That is the previous
// one if it ended by itself, and the newest was stopped or has been restarted.
func BeforeFailure(dir string, q Query, isRestarted bool) Query {
	list, _ := segments(dir) // Read reports the error
	if len(list) == 0 {
		return q
	}
	newest := list[len(list)-1].attempt
	q.Attempts = Last
	q.Until = stopTime(dir, newest)
	hasCrashedBefore := list[0].attempt < newest && stopTime(dir, newest-1).IsZero()
	if hasCrashedBefore && (isRestarted || !q.Until.IsZero()) {
		q.Attempts = Previous
		q.Until = time.Time{}
	}
	return q
}

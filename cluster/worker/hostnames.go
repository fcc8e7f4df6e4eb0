package worker

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

// This file gives host-network tasks the names of their stack's services, in /etc/hosts. Their resolv.conf stays the
// host's, because such a task is often the host's DNS server. The host reaches neither virtual IPs nor the tasks of
// other nodes, so the names lead to local tasks, or else to published ports.

// updateHostNames rewrites the section of each host-network task whose names have changed.
func (w *Worker) updateHostNames(assigned []converge.Assignment, byTask map[string]string) {
	for i := range assigned {
		a := &assigned[i]
		if a.Spec.NetworkMode != "host" {
			continue
		}
		m, lines := w.memoryOf(a.ID), byTask[a.ID]
		if m.hostNames != nil && *m.hostNames == lines || m.Busy { // a create may be writing the file
			continue
		}
		m.hostNames = &lines
		j := taskrun.Job{Host: &w.host, Task: *a}
		if err := replaceHostNames(filepath.Join(j.TaskDir(), "etc", "hosts"), lines); err != nil {
			w.log.Warn("failed to update /etc/hosts", "task", a.ID, "err", err)
		}
	}
}

// replaceHostNames writes in place, because the file is mounted. A file without the section is left alone: an
// earlier release created the task, or the container has replaced the content.
func replaceHostNames(path, lines string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, taskrun.MaxHostsFile))
	head, rest, _ := strings.Cut(string(data), taskrun.HostNamesBegin)
	_, tail, found := strings.Cut(rest, taskrun.HostNamesEnd)
	if err != nil || !found || len(data) == taskrun.MaxHostsFile {
		return err
	}
	text := head + taskrun.HostNamesBegin + lines + taskrun.HostNamesEnd + tail
	if _, err := f.WriteAt([]byte(text), 0); err != nil {
		return err
	}
	return f.Truncate(int64(len(text)))
}

package worker

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/converge"
)

// This file gives host-network tasks the names of their stack's services, in /etc/hosts. Their resolv.conf stays the
// host's, because such a task is often the host's DNS server. The host reaches neither virtual IPs nor the tasks of
// other nodes, so the names lead to local tasks, or else to published ports.

const (
	hostNamesBegin = "\n# Services of this stack on this node, kept up to date by gitopsd\n"
	hostNamesEnd   = "# End of services\n"
	// maxHostsFile bounds what is read of a file that the container can write.
	maxHostsFile = 16 << 20
)

// hostNamesSection returns the part of a new task's /etc/hosts that updateHostNames maintains.
func (j *job) hostNamesSection() string {
	if j.task.Spec.NetworkMode != "host" {
		return ""
	}
	return hostNamesBegin + j.hostNames + hostNamesEnd
}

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
		j := job{Worker: w, task: *a}
		if err := replaceHostNames(filepath.Join(j.taskDir(), "etc", "hosts"), lines); err != nil {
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
	data, err := io.ReadAll(io.LimitReader(f, maxHostsFile))
	head, rest, _ := strings.Cut(string(data), hostNamesBegin)
	_, tail, found := strings.Cut(rest, hostNamesEnd)
	if err != nil || !found || len(data) == maxHostsFile {
		return err
	}
	text := head + hostNamesBegin + lines + hostNamesEnd + tail
	if _, err := f.WriteAt([]byte(text), 0); err != nil {
		return err
	}
	return f.Truncate(int64(len(text)))
}

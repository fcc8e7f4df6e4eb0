package worker

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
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
func (w *Worker) updateHostNames(assigned []converge.Assignment, services []endpoints.Service, nodeAddr string) {
	for i := range assigned {
		a := &assigned[i]
		if a.Spec.NetworkMode != "host" {
			continue
		}
		m, lines := w.memoryOf(a.ID), w.hostNameLines(a, services, nodeAddr)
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

// hostNameLines returns the lines for the services of a task's stack. extra_hosts win over services.
func (w *Worker) hostNameLines(a *converge.Assignment, services []endpoints.Service, nodeAddr string) string {
	isUnusable := func(name string) bool {
		isOverridden := slices.ContainsFunc(a.Spec.ExtraHosts, func(e string) bool {
			return strings.HasPrefix(e, name+"=")
		})
		return isOverridden || name == "localhost" || strings.ContainsAny(name, " \t\r\n#")
	}
	var b strings.Builder
	for _, s := range services {
		name, isOwnStack := strings.CutPrefix(s.Key, a.Stack+"/")
		if !isOwnStack || s.Manifest.NetworkMode != "" || len(s.Manifest.Networks) == 0 {
			continue
		}
		id := s.Manifest.Networks[0].Network
		all := slices.DeleteFunc(append([]string{name, name + "." + a.Stack}, endpoints.Aliases(s.Manifest, id)...), isUnusable)
		addrs := endpoints.Addrs(w.localBackends(s), id)
		if node, err := netip.ParseAddr(nodeAddr); len(addrs) == 0 && err == nil && publishesOwnPorts(s) {
			addrs = []netip.Addr{node}
		}
		for i := 0; len(all) > 0 && i < len(addrs); i++ {
			fmt.Fprintf(&b, "%s\t%s\n", addrs[i], strings.Join(all, " "))
		}
	}
	return b.String()
}

// localBackends returns the tasks on this node that take traffic, or else those that are about to be created: they
// have their addresses, and may start together with the client.
func (w *Worker) localBackends(s endpoints.Service) []endpoints.Task {
	local := endpoints.Filter(s.Tasks, func(t endpoints.Task) bool { return t.Node == w.cfg.Node })
	if serving := endpoints.Resolve(local); len(serving) > 0 {
		return serving
	}
	return endpoints.Filter(local, func(t endpoints.Task) bool {
		return t.Desired == state.DesiredRun && w.lastReports[t.ID].Attempt == 0
	})
}

// publishesOwnPorts reports whether every node's address stands in for the service, through the routing mesh.
func publishesOwnPorts(s endpoints.Service) bool {
	return s.Balanced && len(s.Manifest.Ports) > 0 && !slices.ContainsFunc(s.Manifest.Ports, func(p manifest.Port) bool {
		return p.Published != p.Target || p.Mode != "" || p.HostIP != ""
	})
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

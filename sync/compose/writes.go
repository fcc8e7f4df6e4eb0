package compose

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides what becomes of the files that a container writes outside volumes.

// markWorkCopies makes the repository mounts without :ro writable. Read-only mounts of the same path see the writes.
func (c *converter) markWorkCopies() {
	var mounts []*manifest.Mount
	isWritten := map[string]bool{} // by source
	for i := range c.Out.Services {
		for _, k := range c.Out.Services[i].StartOrder() {
			for j := range k.Mounts {
				m := &k.Mounts[j]
				mayWrite, isCommitted := c.findCommitted(k, m)
				switch {
				case !isCommitted:
				case !k.Reloads(*m):
					m.ReadOnly, mounts = !mayWrite, append(mounts, m)
					isWritten[m.Source] = isWritten[m.Source] || mayWrite
				case mayWrite && !k.PreStart:
					c.Add(manifest.Notice, "reload-read-only", c.Out.Origin(k.Name+".mounts["+m.Target+"]"), k.Name,
						"%s is read-only, because it is updated while the task runs; add :ro", m.Target)
				}
			}
		}
	}
	for _, m := range mounts {
		m.Checkout = isWritten[m.Source]
	}
	c.explainSharedWorkCopies()
}

// explainSharedWorkCopies reports where the writers of a repository path do not share it as they would a checkout.
func (c *converter) explainSharedWorkCopies() {
	owners := map[string]*manifest.Container{} // by source
	for i := range c.Out.Services {
		for _, k := range c.Out.Services[i].StartOrder() {
			for _, m := range k.Mounts {
				if !m.Checkout || m.ReadOnly {
					continue
				}
				pos := c.Out.Origin(k.Name + ".mounts[" + m.Target + "]")
				if kept(m.Source) != m.Source {
					c.Add(manifest.Notice, "data-outside", pos, k.Name, "%s is outside the stack's directory, and other "+
						"stacks do not see what is written to it; add :ro, or use an external volume", m.Source)
				}
				user, _, _ := strings.Cut(k.User, ":")
				switch owner := owners[m.Source]; {
				case user == "" || user == "0" || user == "root":
				case owner == nil:
					owners[m.Source] = k
				case !strings.HasPrefix(owner.User+":", user+":"):
					c.Add(manifest.Notice, "mount-owner", pos, k.Name, "%s and %s mount %s as different users, and only "+
						"one can write; add :ro to the one that reads", owner.Name, k.Name, m.Source)
				}
			}
		}
	}
}

// explainStopFirst reports the writable repository mounts of a service, if only they keep it from starting first.
func (c *converter) explainStopFirst(s *manifest.Service) {
	isWritable := func(m manifest.Mount) bool { return m.Checkout && !m.ReadOnly }
	without := *s
	without.Containers = slices.Clone(s.Containers)
	for i := range without.Containers {
		without.Containers[i].Mounts = slices.DeleteFunc(slices.Clone(s.Containers[i].Mounts), isWritable)
	}
	if !c.Out.CanStartFirst(&without) {
		return
	}
	for _, k := range s.StartOrder() {
		for _, m := range k.Mounts {
			if isWritable(m) {
				c.Add(manifest.Notice, "mount-stop-first", c.Out.Origin(k.Name+".mounts["+m.Target+"]"), k.Name,
					"updates stop the old task first, because %s is writable; add :ro to let the tasks overlap", m.Target)
			}
		}
	}
}

// findCommitted reports whether a mount is a repository path under volumes, and whether the file lets it be written.
// A mount that volumes_from has copied counts as that of its owner.
func (c *converter) findCommitted(k *manifest.Container, m *manifest.Mount) (mayWrite, ok bool) {
	if m.Kind != manifest.MountContent || m.Seed {
		return false, false
	}
	if mayWrite, ok = c.committed[[2]string{k.Name, m.Target}]; ok {
		return mayWrite, true
	}
	for _, ref := range slices.Backward(k.VolumesFrom) {
		if mayWrite, ok = c.committed[[2]string{ref.Container, m.Target}]; ok {
			return mayWrite && !ref.ReadOnly, true
		}
	}
	return false, false
}

// markContainerFiles follows Docker, where a restart keeps the container.
func (c *converter) markContainerFiles(parts map[string]*part) {
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		p := parts[s.Name]
		keeps := true
		if p.extension.KeepFiles != nil {
			keeps = *p.extension.KeepFiles
			c.recordOrigin(s.Name+".containerFiles", "services", s.Name, extension.Key, "keepFiles")
		}
		s.ContainerFiles = manifest.DiscardFiles
		if keeps {
			s.ContainerFiles = manifest.KeepFiles
		}
	}
}

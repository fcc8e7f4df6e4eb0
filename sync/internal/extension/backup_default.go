package extension

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DefaultBackup is defaults: backup in gitops.yaml.
type DefaultBackup struct {
	Repository   string   `yaml:"repository" doc:"Name of a repository that an admin has added. Required."`
	Schedule     string   `yaml:"schedule" doc:"Cron expression, or a descriptor such as @daily. Default: on request."`
	TimeZone     string   `yaml:"timezone" doc:"Time zone of the schedule. Default UTC."`
	KeepLast     int      `yaml:"keepLast" min:"1" max:"10000" doc:"Keep this many of the newest snapshots."`
	KeepWithin   string   `yaml:"keepWithin" doc:"Keep snapshots up to this age, such as 36h or 30d."`
	MaxDowntime  string   `yaml:"maxDowntime" doc:"Longest time that a backup may stop a service. Default 1h."`
	MaxSize      string   `yaml:"maxSize" doc:"Leave out a larger host path or data directory unless it is included. Default: no limit."`
	Include      []string `yaml:"include" doc:"Host paths to back up whatever their size, even if they are mounted read-only."`
	Exclude      []string `yaml:"exclude" doc:"Host paths, or directories in them, that are not backed up."`
	BeforeUpdate bool     `yaml:"beforeUpdate" doc:"Take a snapshot before a new image or a job runs in a stack."`
	ClusterState bool     `yaml:"clusterState" doc:"Fail unless the cluster state is backed up too. By default it is if the repository has a key for it."`
}

// Validate calls fail for each invalid key.
func (d *DefaultBackup) Validate(fail func(key, format string, args ...any)) {
	d.overriddenBy(backup{}).convert(new(manifest.Service), fail)
	check := func(key string, paths []string) {
		for _, name := range paths {
			if !path.IsAbs(name) || strings.ContainsAny(name, "*$") {
				fail(key, "has %q; use a host path without patterns or variables, such as /srv/media", name)
			}
		}
	}
	check("include", d.Include)
	check("exclude", d.Exclude)
}

// overriddenBy completes the keys of a service.
func (d *DefaultBackup) overriddenBy(x backup) *backup {
	x.Repository = d.Repository
	x.Schedule = cmp.Or(x.Schedule, d.Schedule)
	x.TimeZone = cmp.Or(x.TimeZone, d.TimeZone)
	x.KeepLast = cmp.Or(x.KeepLast, d.KeepLast)
	x.KeepWithin = cmp.Or(x.KeepWithin, d.KeepWithin)
	x.MaxDowntime = cmp.Or(x.MaxDowntime, d.MaxDowntime)
	x.MaxSize = cmp.Or(x.MaxSize, d.MaxSize)
	x.BeforeUpdate = x.BeforeUpdate || d.BeforeUpdate
	x.ClusterState = x.ClusterState || d.ClusterState
	x.HostPaths = new(true)
	return &x
}

// ApplyDefaultBackup gives the default policy to each service that neither has its own nor opts out. That includes
// services without mounts, because their images may declare volumes.
func (c *Converter) ApplyDefaultBackup() {
	if c.DefaultBackup == nil {
		return
	}
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		own := cmp.Or(c.keysOf(s).Backup, &backup{})
		if s.Backup != nil || own.IsOff {
			continue
		}
		c.setBackup(s, c.DefaultBackup.overriddenBy(*own))
		s.Backup.Default = true
		if c.IsWritten("services", s.Name, Key, "backup", "beforeUpdate") {
			s.Backup.BeforeUpdate = own.BeforeUpdate
		}
		if own.HostPaths != nil && !*own.HostPaths {
			s.Backup.MaxSize = 0
		}
		if s.Backup.Consistency == manifest.ConsistencyStopped {
			c.checkBackupPaths(s)
		} else {
			c.warnAboutMounts(s)
		}
		for k := range s.Containers {
			for _, m := range s.Containers[k].Mounts {
				c.DefaultBackup.selectIn(s.Backup, m, c.Out.HostPathOf(m.Kind, m.Source))
			}
		}
	}
}

// selectIn adds the included and excluded host paths that a mount shows to a policy, as container paths. Of the entries
// around the mount, the innermost one decides.
func (d *DefaultBackup) selectIn(policy *manifest.Backup, m manifest.Mount, host string) {
	if host == "" {
		return
	}
	host = path.Join(host, m.Subpath)
	included := innermostAround(host, d.Include)
	excluded := innermostAround(host, d.Exclude)
	isIncludedByService := slices.Contains(policy.Include, m.Target)
	isIncluded := len(included) > len(excluded)
	if m.ReadOnly && (m.Kind != manifest.MountBind || !isIncluded && !isIncludedByService) {
		return
	}
	for _, dir := range d.Exclude {
		if rest, isInside := strings.CutPrefix(path.Clean(dir), host+"/"); isInside {
			policy.Exclude = append(policy.Exclude, path.Join(m.Target, rest))
		}
	}
	if isIncluded {
		policy.Include = append(policy.Include, m.Target)
	} else if excluded != "" && !isIncludedByService {
		policy.Exclude = append(policy.Exclude, m.Target)
	}
}

// covers reports whether an entry applies to a path. The entry / stands only for a mount of the root itself.
func covers(entry, name string) bool {
	return name == entry || entry != "/" && manifest.IsWithin(name, entry)
}

// innermostAround returns the longest of some directories that is a path or contains it, or "".
func innermostAround(name string, dirs []string) (innermost string) {
	for _, dir := range dirs {
		if dir = path.Clean(dir); covers(dir, name) && len(dir) > len(innermost) {
			innermost = dir
		}
	}
	return innermost
}

// ExplainIneffective says why an entry of Include does not make the stacks of its source save that path, or returns "".
func ExplainIneffective(entry string, stacks []manifest.Stack) string {
	entry = path.Clean(entry)
	why := "no service mounts it; correct the path, or remove it"
	for i := range stacks {
		for k := range stacks[i].Services {
			s := &stacks[i].Services[k]
			for _, m := range mountsOf(s) {
				host := stacks[i].HostPathOf(m.Kind, m.Source)
				if host == "" {
					continue
				}
				host = path.Join(host, m.Subpath)
				target := path.Join(m.Target, strings.TrimPrefix(entry, host))
				isSaved := s.Backup != nil && slices.Contains(s.Backup.Include, m.Target) && !slices.Contains(s.Backup.Exclude, m.Target) &&
					s.Backup.Consistency != manifest.ConsistencyDump
				switch name := stacks[i].Name + "/" + s.Name; {
				case covers(entry, host) && isSaved:
					return ""
				case covers(entry, host):
					why = name + " mounts it, but excludes it, has a dump or has a policy of its own; change that in its x-gitops: backup"
				case !covers(host, entry):
				case isSaved && innermostAround(target, s.Backup.Exclude) == "":
					return ""
				default:
					why = fmt.Sprintf("it is only a part of what %s mounts; add the mount %s:%s there", name, entry, target)
				}
			}
		}
	}
	return why
}

func mountsOf(s *manifest.Service) (mounts []manifest.Mount) {
	for i := range s.Containers {
		mounts = append(mounts, s.Containers[i].Mounts...)
	}
	return mounts
}

// checkBackupPaths reports the entries of include and exclude that cannot have the intended effect.
func (c *Converter) checkBackupPaths(s *manifest.Service) {
	mounts := mountsOf(s)
	for _, target := range s.Backup.Include {
		isMounted := slices.ContainsFunc(mounts, func(m manifest.Mount) bool {
			return m.Target == target && (!m.ReadOnly || m.Kind == manifest.MountContent || s.Backup.IncludesReadOnly(m))
		})
		if !isMounted {
			c.backupProblem(manifest.Error, s, "include", "has %s; use the container path of a writable mount or a host path", target)
		}
	}
	for _, target := range s.Backup.Exclude {
		isMounted := slices.ContainsFunc(mounts, func(m manifest.Mount) bool { return manifest.IsWithin(target, m.Target) })
		at := slices.IndexFunc(mounts, func(m manifest.Mount) bool {
			return m.Kind == manifest.MountBind && manifest.IsWithin(target, m.Source)
		})
		switch {
		case strings.Contains(target, "*"):
			c.backupProblem(manifest.Warn, s, "exclude", "has %s, but patterns are not expanded; list each path", target)
		case !isMounted && at >= 0:
			c.backupProblem(manifest.Warn, s, "exclude", "has the host path %s; use the container path %s", target,
				path.Join(mounts[at].Target, strings.TrimPrefix(target, mounts[at].Source)))
		}
	}
}

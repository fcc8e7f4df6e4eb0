package extension

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// backup is x-gitops: backup of a service.
type backup struct {
	IsOff bool `yaml:"-"`

	Repository   string   `yaml:"repository" doc:"Name of a repository that an admin has added. Without it, the other keys override defaults.backup."`
	Schedule     string   `yaml:"schedule" doc:"Cron expression, or a descriptor such as @daily. Default: on request."`
	TimeZone     string   `yaml:"timezone" doc:"Time zone of the schedule. Default UTC."`
	Consistency  string   `yaml:"consistency" enum:"live stopped dump" doc:"Default dump if dump is set, else stopped."`
	Dump         []string `yaml:"dump" doc:"Command that writes the data to standard output."`
	Restore      []string `yaml:"restore" doc:"Command that reads a dump from standard input. Required with dump."`
	KeepLast     int      `yaml:"keepLast" min:"1" max:"10000" doc:"Keep this many of the newest snapshots."`
	KeepWithin   string   `yaml:"keepWithin" doc:"Keep snapshots up to this age, such as 36h or 30d."`
	MaxDowntime  string   `yaml:"maxDowntime" doc:"Longest time that a backup may stop the service. Default 1h."`
	Exclude      []string `yaml:"exclude" doc:"Container paths of mounts, or of directories in them, that are not backed up."`
	Include      []string `yaml:"include" doc:"Container paths of host paths and data directories to back up whatever their size."`
	HostPaths    *bool    `yaml:"hostPaths" doc:"Back up writable host paths. Default true, except with a dump."`
	MaxSize      string   `yaml:"maxSize" doc:"Leave out a larger host path unless it is included. Default: no limit."`
	BeforeUpdate bool     `yaml:"beforeUpdate" doc:"Take a snapshot before a new image or a job runs in the stack."`
	ClusterState bool     `yaml:"clusterState" doc:"Also back up the cluster state."`

	Verify *backupVerify `yaml:"verify" doc:"Rehearse a restore in an isolated task."`
}

// UnmarshalYAML also accepts true and false.
func (x *backup) UnmarshalYAML(n *yaml.Node) error {
	if n = yamlfile.Deref(n); n.Kind == yaml.ScalarNode {
		var isOn bool
		err := n.Decode(&isOn)
		x.IsOff = !isOn
		return err
	}
	type keys backup
	return n.Decode((*keys)(x))
}

// ExampleMapping implements [yamlfile.Toggle].
func (backup) ExampleMapping() string { return "{repository: offsite}" }

// backupVerify is x-gitops: backup: verify of a service.
type backupVerify struct {
	Schedule string   `yaml:"schedule" doc:"Cron expression, or a descriptor such as @weekly. Default: on request."`
	Command  []string `yaml:"command" doc:"Command that must succeed on the restored data, after the health check."`
}

const maxBackupDays = 36500

// backupProblem reports a problem at a key of a service's backup policy.
func (c *Converter) backupProblem(level manifest.Severity, s *manifest.Service, key, format string, args ...any) {
	pos, _ := c.Locate("services", s.Name, Key, "backup", key)
	c.Add(level, "backup", pos, s.Name, "backup."+key+" "+format, args...)
}

// applyBackup reads a service's own backup policy. One that overrides the default waits for its mounts.
func (c *Converter) applyBackup(s *manifest.Service, x *backup) {
	if x != nil && !x.IsOff && (x.Repository != "" || c.DefaultBackup == nil) {
		c.setBackup(s, x)
	}
}

func (c *Converter) setBackup(s *manifest.Service, x *backup) {
	c.Out.HasBackups = true
	x.convert(s, func(key, format string, args ...any) { c.backupProblem(manifest.Error, s, key, format, args...) })
}

// convert sets the policy of a service, and calls fail for each invalid key.
func (x *backup) convert(s *manifest.Service, fail func(key, format string, args ...any)) {
	duration := func(key, text string) manifest.Duration {
		d, ok := parseAge(text)
		if !ok && text != "" {
			fail(key, "is %q; use a duration such as 12h or 30d", text)
		}
		return manifest.Duration(d)
	}
	mode := manifest.ConsistencyStopped
	if len(x.Dump) > 0 {
		mode = manifest.ConsistencyDump
	}
	mode = cmp.Or(manifest.Consistency(x.Consistency), mode)
	s.Backup = &manifest.Backup{
		Repository:   x.Repository,
		Cron:         x.Schedule,
		TimeZone:     x.TimeZone,
		Consistency:  mode,
		Dump:         x.Dump,
		Restore:      x.Restore,
		KeepLast:     x.KeepLast,
		KeepWithin:   duration("keepWithin", x.KeepWithin),
		MaxDowntime:  duration("maxDowntime", cmp.Or(x.MaxDowntime, "1h")),
		BeforeUpdate: x.BeforeUpdate,
		ClusterState: x.ClusterState,
	}
	if !manifest.IsRepositoryName(x.Repository) {
		fail("repository", "is %q; use a name from `gitopsctl volume repository ls`", x.Repository)
	}
	if err := cron.Check(cmp.Or(x.Schedule, "@daily"), x.TimeZone); err != nil {
		fail("schedule", "is invalid: %v", err)
	}
	if v := x.Verify; v != nil {
		s.Backup.Verify = &manifest.BackupVerify{Cron: v.Schedule, Command: v.Command}
		switch err := cron.Check(cmp.Or(v.Schedule, "@daily"), ""); {
		case err != nil:
			fail("verify", "has an invalid schedule: %v", err)
		case v.Schedule == "" && len(v.Command) == 0:
			fail("verify", "is empty; add a schedule, a command or both")
		case s.Job():
			fail("verify", "needs a container that keeps running; remove it, or set it on a service that is not a job")
		}
	}
	switch dumps := mode == manifest.ConsistencyDump; {
	case dumps != (len(x.Dump) > 0):
		fail("consistency", "is %s; set a dump command for the mode dump, and only for it", mode)
	case dumps && len(x.Restore) == 0:
		fail("dump", "has no counterpart; add restore, a command that reads the dump from standard input")
	case dumps && s.Job():
		fail("dump", "needs a running container; use consistency: stopped for a job")
	}
	x.convertSelection(s.Backup, fail)
}

// convertSelection reads the keys that say which data the policy covers.
func (x *backup) convertSelection(policy *manifest.Backup, fail func(key, format string, args ...any)) {
	clean := func(key string, targets []string) (out []string) {
		for _, target := range targets {
			if !path.IsAbs(target) {
				fail(key, "has %q; use the container path of a mount, such as /cache", target)
			}
			out = append(out, path.Clean(target))
		}
		return out
	}
	policy.Exclude = clean("exclude", x.Exclude)
	policy.Include = clean("include", x.Include)
	size, err := x.parseMaxSize()
	switch {
	case err != nil || size <= 0:
		fail("maxSize", "is %q; use a size such as 50g", x.MaxSize)
	case x.HostPaths != nil && *x.HostPaths, x.HostPaths == nil && x.MaxSize != "":
		policy.MaxSize = size
	case x.MaxSize != "":
		fail("maxSize", "applies to host paths; remove it, or hostPaths: false")
	}
}

// parseMaxSize adds a byte to a declared limit that would otherwise read as none.
func (x *backup) parseMaxSize() (manifest.Bytes, error) {
	if x.MaxSize == "" {
		return manifest.LargeDirectory, nil
	}
	size, err := bytesize.Parse(x.MaxSize)
	if size == manifest.LargeDirectory {
		size++
	}
	return size, err
}

// coverHostPaths extends a service's own policy to its host paths, unless it says otherwise. It needs the mounts.
func (c *Converter) coverHostPaths(s *manifest.Service) {
	isHostPath := func(m manifest.Mount) bool { return m.Local() && c.Out.HostPathOf(m.Kind, m.Source) != "" }
	isDeclared := cmp.Or(c.keysOf(s).Backup, &backup{}).HostPaths != nil || s.Backup.MaxSize > 0
	if !isDeclared && len(s.Backup.Dump) == 0 && slices.ContainsFunc(mountsOf(s), isHostPath) {
		s.Backup.MaxSize = manifest.LargeDirectory
	}
}

// warnAboutBackups names the data that a user may wrongly expect in the backups of a stack.
func (c *Converter) warnAboutBackups() {
	for i := range c.Out.Services {
		if s := &c.Out.Services[i]; s.Backup != nil {
			c.coverHostPaths(s)
			c.warnAboutMounts(s)
		}
	}
}

// Common databases, by the last element of the image name and by data directory. Nodes recognize
// others by their files.
var (
	databaseImages = strings.Fields(`postgres postgresql postgis timescaledb pgvector mysql mysql-server mariadb
		percona mongo mongodb clickhouse-server cockroach etcd influxdb elasticsearch opensearch`)
	databaseDirs = strings.Fields(`/var/lib/postgresql /var/lib/mysql /data/db`)
)

// warnAboutLiveDatabase warns if the backed-up mounts of a service probably hold a database.
func (c *Converter) warnAboutLiveDatabase(s *manifest.Service, covered []string) {
	image, _, _ := strings.Cut(path.Base(s.Main().Image), ":")
	isDatabase := slices.Contains(databaseImages, strings.TrimSuffix(image, "@sha256")) ||
		slices.ContainsFunc(covered, func(target string) bool {
			isBelow := func(dir string) bool { return strings.HasPrefix(target+"/", dir+"/") }
			return slices.ContainsFunc(databaseDirs, isBelow)
		})
	if isDatabase {
		c.backupProblem(manifest.Warn, s, "consistency", "is live, which copies the files of a database while they "+
			"change, so the snapshot may be corrupt; use stopped, or dump and restore commands")
	}
}

func (c *Converter) warnAboutMounts(s *manifest.Service) {
	warnUncovered := func(target string) {
		c.backupProblem(manifest.Warn, s, "exclude", "lacks %s, whose files are not backed up because it is a host "+
			"path, a device or shared storage beside a dump; use a named volume, or exclude it", target)
	}
	c.checkBackupPaths(s)
	var covered, hostPaths []string
	for i := range s.Containers {
		for _, m := range s.Containers[i].Mounts {
			hasDevice := m.Kind == manifest.MountVolume &&
				slices.ContainsFunc(c.Out.Volumes, func(v manifest.Volume) bool {
					return v.Name == m.Source && (v.HasDevice() || v.Bind())
				})
			canSaveHostPath := len(s.Backup.Dump) == 0 && c.Out.HostPathOf(m.Kind, m.Source) != ""
			switch {
			case slices.Contains(s.Backup.Exclude, m.Target), !m.Local() && !m.Shared:
			case m.Shared && len(s.Backup.Dump) == 0 && c.Out.CanSaveShared(m): // it has snapshots of its own
			case m.Shared:
				warnUncovered(m.Target)
			case canSaveHostPath && (s.Backup.MaxSize > 0 || slices.Contains(s.Backup.Include, m.Target)):
				covered = append(covered, m.Target)
			case canSaveHostPath: // hostPaths: false
			case m.Kind == manifest.MountBind || hasDevice:
				hostPaths = append(hostPaths, m.Target)
			default:
				covered = append(covered, m.Target)
			}
		}
	}
	if dumpsHostPath := len(s.Backup.Dump) > 0 && len(covered) == 0 && len(hostPaths) == 1; !dumpsHostPath {
		for _, target := range hostPaths {
			warnUncovered(target)
		}
	}
	if s.Backup.Consistency == manifest.ConsistencyLive {
		c.warnAboutLiveDatabase(s, covered)
	}
	if len(s.Backup.Dump) > 0 && len(covered) > 1 {
		c.backupProblem(manifest.Warn, s, "dump", "replaces the files of %s, which a restore empties; "+
			"exclude the mounts that the dump does not contain", strings.Join(covered, ", "))
	}
}

// parseAge parses a positive duration, or a number of days such as 30d.
func parseAge(text string) (time.Duration, bool) {
	if number, inDays := strings.CutSuffix(text, "d"); inDays {
		days, err := strconv.Atoi(number)
		return time.Duration(days) * 24 * time.Hour, err == nil && days > 0 && days <= maxBackupDays
	}
	d, err := time.ParseDuration(text)
	return d, err == nil && d > 0
}

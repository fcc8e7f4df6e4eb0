package workflow

import (
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports data that was backed up and still is in use, but that no policy asks for any more.

// lapseTime is how long the warning lasts. The change may have been meant.
const lapseTime = 7 * 24 * time.Hour

// lapses are named by volume key.
const lapses state.Records[lapse] = "backup-lapse"

func init() { state.Declare(lapses) }

type lapse struct {
	Stack string    `json:"stack"`
	Since time.Time `json:"since"` // log time
}

// savedVolumes returns, by volume key, the stack that has each volume in one of its last snapshots.
func savedVolumes(v *state.View) map[string]string {
	saved := map[string]string{}
	for _, kind := range []state.Records[history]{formerHistories, histories} {
		for key, e := range kind.All(v) {
			stack, _, _ := strings.Cut(key, "/")
			for _, volumes := range e.Value.Saved {
				for _, vol := range volumes {
					saved[Key(vol)] = stack
				}
			}
		}
	}
	return saved
}

// isAskedFor reports whether the policy of a service would save a volume, if it is not too large.
func (c *coverage) isAskedFor(m member, vol state.Volume) bool {
	if m.spec.Backup == nil {
		return false
	}
	isDumped := m.spec.Backup.Consistency == manifest.ConsistencyDump && volumes.IsInBackupPolicy(m.stack.Name, m.spec, vol)
	return isDumped || c.selects(m, vol)
}

// usersAmong returns those of some services that use a volume, and whether any of them saves it.
func (c *coverage) usersAmong(all []member, vol state.Volume) (users []member, isSaved bool) {
	for _, m := range all {
		if data.UsesCopy(c.v, m.stack.Name, m.spec, vol) {
			users = append(users, m)
			isSaved = isSaved || c.isAskedFor(m, vol)
		}
	}
	return users, isSaved
}

// membersOutside returns the services of the stacks that are not from a source.
func membersOutside(v *state.View, source string) (all []member) {
	for name, e := range v.Stacks.All() {
		if e.Value.Source != source {
			all = append(all, membersOf(v, name)...)
		}
	}
	return all
}

// findLapse returns a service that uses a volume which nothing saves, or false. It asks a likely stack first.
func (c *coverage) findLapse(key, stack string) (member, bool) {
	e, exists := c.v.Volumes.Get(key)
	if !exists || e.Value.Removing != nil {
		return member{}, false
	}
	if _, isSaved := c.usersAmong(membersOf(c.v, stack), e.Value); isSaved {
		return member{}, false
	}
	users, isSaved := c.usersAmong(membersOutside(c.v, ""), e.Value)
	if isSaved || len(users) == 0 {
		return member{}, false
	}
	return users[0], true
}

// trackLapses remembers a lapse beyond the next backup, which forgets the volume.
func (p *planner) trackLapses() {
	saved := savedVolumes(p.v)
	for _, key := range state.Keys(saved) {
		if _, isKnown := lapses.Get(p.v, key); isKnown {
			continue
		}
		if user, hasLapsed := p.coverage.findLapse(key, saved[key]); hasLapsed {
			p.items = append(p.items, state.Item{lapses.Put(key, 0, lapse{Stack: user.stack.Name, Since: p.now.Log})})
		}
	}
	for key, e := range lapses.All(p.v) {
		_, hasLapsed := p.coverage.findLapse(key, e.Value.Stack)
		if !hasLapsed || saved[key] == "" && p.hasPassed(e.Value.Since.Add(lapseTime)) {
			p.items = append(p.items, state.Item{lapses.Delete(key, e.Version)})
		}
	}
}

const lapseFix = "if that is a mistake, correct include, exclude or the backup policy; `gitopsctl volume status` says why"

func lapseNotices(v *state.View, now plan.Now) (notices []api.Notice) {
	byStack := map[string][]string{}
	for key, e := range lapses.All(v) {
		if vol, exists := v.Volumes.Get(key); exists && now.Log.Sub(e.Value.Since) < lapseTime {
			byStack[e.Value.Stack] = append(byStack[e.Value.Stack], vol.Value.Name)
		}
	}
	for _, stack := range state.Keys(byStack) {
		why := state.Reason{ID: catalog.BackupLapsed, Message: stack + " no longer backs up " + state.ListSome(byStack[stack])}
		notices = append(notices, api.Notice{Stack: stack, Reason: why, Action: lapseFix + "; this warning ends after 7 days"})
	}
	return notices
}

// LapseWarnings names the backed-up data that the services of a revision would use, and no longer back up.
func LapseWarnings(v *state.View, b *manifest.Bundle) (warnings []manifest.Problem) {
	saved := savedVolumes(v)
	if len(saved) == 0 {
		return nil
	}
	next := membersOutside(v, b.Source)
	for i := range b.Stacks {
		stack := &state.Stack{Name: b.Stacks[i].Name, Source: b.Source}
		rel := &state.Release{Stack: b.Stacks[i]}
		for k := range rel.Stack.Services {
			next = append(next, member{stack: stack, rel: rel, spec: &rel.Stack.Services[k]})
		}
	}
	c := &coverage{v: v}
	for _, key := range state.Keys(saved) {
		vol, exists := v.Volumes.Get(key)
		if _, hasLapsed := c.findLapse(key, saved[key]); !exists || hasLapsed {
			continue
		}
		if users, isSaved := c.usersAmong(next, vol.Value); !isSaved && len(users) > 0 && users[0].stack.Source == b.Source {
			warnings = append(warnings, manifest.Problem{
				Severity: manifest.Warn, Rule: catalog.BackupLapsed, Stack: users[0].stack.Name,
				Message: vol.Value.Name + " will no longer be backed up; if that is a mistake, correct include, exclude or the backup policy",
			})
		}
	}
	return warnings
}

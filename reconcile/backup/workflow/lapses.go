package workflow

import (
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file tracks data that was backed up and still is in use, but that no policy asks for any more.

// LapseTime is how long the warning lasts. The change may have been meant.
const LapseTime = 7 * 24 * time.Hour

// Lapses are named by volume key.
const Lapses state.Records[lapse] = "backup-lapse"

func init() { state.Declare(Lapses) }

type lapse struct {
	Stack string    `json:"stack"`
	Since time.Time `json:"since"` // log time
}

// savedVolumes returns, by volume key, the stack that has each volume in one of its last snapshots.
func savedVolumes(v *state.View) map[string]string {
	saved := map[string]string{}
	for _, kind := range []state.Records[volumes.BackupHistory]{formerHistories, volumes.BackupHistories} {
		for key, e := range kind.All(v) {
			stack, _, _ := strings.Cut(key, "/")
			for _, replica := range state.Keys(e.Value.Saved) {
				for _, vol := range e.Value.Saved[replica] {
					saved[volumes.Key(vol)] = stack
				}
			}
		}
	}
	return saved
}

// trackLapses remembers a lapse beyond the next backup, which forgets the volume.
func (p *planner) trackLapses() {
	saved := savedVolumes(p.v)
	for _, key := range state.Keys(saved) {
		if _, isKnown := Lapses.Get(p.v, key); isKnown {
			continue
		}
		if user, hasLapsed := p.coverage.FindLapse(key, saved[key]); hasLapsed {
			p.items = append(p.items, state.Item{Lapses.Put(key, 0, lapse{Stack: user.Stack.Name, Since: p.now.Log})})
		}
	}
	for key, e := range Lapses.All(p.v) {
		_, hasLapsed := p.coverage.FindLapse(key, e.Value.Stack)
		if !hasLapsed || saved[key] == "" && p.hasPassed(e.Value.Since.Add(LapseTime)) {
			p.items = append(p.items, state.Item{Lapses.Delete(key, e.Version)})
		}
	}
}

// LapseWarnings names the backed-up data that the services of a revision would use, and no longer back up.
func LapseWarnings(v *state.View, b *manifest.Bundle) (warnings []manifest.Problem) {
	saved := savedVolumes(v)
	if len(saved) == 0 {
		return nil
	}
	next := coverage.MembersOutside(v, b.Source)
	for i := range b.Stacks {
		stack := &state.Stack{Name: b.Stacks[i].Name, Source: b.Source}
		rel := &state.Release{Stack: b.Stacks[i]}
		for k := range rel.Stack.Services {
			next = append(next, coverage.Member{Stack: stack, Release: rel, Spec: &rel.Stack.Services[k]})
		}
	}
	c := coverage.New(v)
	for _, key := range state.Keys(saved) {
		vol, exists := v.Volumes.Get(key)
		if _, hasLapsed := c.FindLapse(key, saved[key]); !exists || hasLapsed {
			continue
		}
		if users, isSaved := c.UsersAmong(next, vol.Value); !isSaved && len(users) > 0 && users[0].Stack.Source == b.Source {
			warnings = append(warnings, manifest.Problem{
				Severity: manifest.Warn, Rule: catalog.BackupLapsed, Stack: users[0].Stack.Name,
				Message: vol.Value.Name + " will no longer be backed up; if that is a mistake, correct include, exclude or the backup policy",
			})
		}
	}
	return warnings
}

package settings

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file expands an image update rule with `all` to one rule for each service.

var updateKinds = map[string]manifest.UpdateKinds{
	"digest": manifest.UpdateDigest, "patch": manifest.UpdatePatch,
	"minor": manifest.UpdateMinor, "major": manifest.UpdateMajor,
}

// fullVersion matches the tags that name one release. Others, such as latest and 16, are pushed again.
var fullVersion = regexp.MustCompile(`:v?\d+\.\d+\.\d+[^/]*$`)

func (e imageUpdateEntry) parseAll(rule *manifest.ImageUpdate) error {
	if e.Service != "" || e.Semver != "" || e.Pattern != "" {
		return errors.New("all cannot be combined with service, semver or pattern; give that service its own rule")
	}
	rule.Kinds, rule.Schedule, rule.TimeZone = updateKinds[cmp.Or(e.UpTo, "minor")]<<1-1, e.Schedule, e.TimeZone
	for _, name := range e.Automerge {
		if updateKinds[name]&rule.Kinds == 0 {
			return fmt.Errorf("automerge has %q; use digest, patch, minor or major, within upTo", name)
		}
		rule.Automerge |= updateKinds[name]
	}
	for _, pattern := range e.Exclude {
		if _, err := path.Match(pattern, "x"); err != nil {
			return fmt.Errorf("exclude has the invalid pattern %q; use STACK or STACK/SERVICE", pattern)
		}
	}
	if e.Schedule == "" && e.TimeZone == "" {
		return nil
	}
	return cron.Check(e.Schedule, e.TimeZone)
}

func (e imageUpdateEntry) covers(stack string, c *manifest.Container) bool {
	hasSource := c.IsBuilt() || c.PullPolicy != "never"
	name, _, _ := strings.Cut(c.Image, "@")
	hasTag := strings.Contains(path.Base(name), ":")
	isExempt := c.Labels["com.centurylinklabs.watchtower.enable"] == "false" ||
		c.Labels["com.centurylinklabs.watchtower.no-pull"] == "true"
	return hasSource && hasTag && !isExempt &&
		!slices.ContainsFunc(e.Exclude, func(pattern string) bool {
			isStack, _ := path.Match(pattern, stack)
			isService, _ := path.Match(pattern, stack+"/"+c.Name)
			return isStack || isService
		})
}

// watchtowerComment starts the comment that `gitopsctl init` writes above its rule.
const watchtowerComment = "# This replaces Watchtower"

// warnAboutWatchtowerRule reports the rule that init wrote in release 0.4.0, which updates more than Watchtower did.
func (s *File) warnAboutWatchtowerRule() []manifest.Problem {
	i := slices.IndexFunc(s.ImageUpdates, func(e imageUpdateEntry) bool {
		return e.All && e.Stack == "" && slices.Equal(e.Automerge, []string{"digest", "patch"})
	})
	if i < 0 || !s.replacesWatchtower {
		return nil
	}
	return []manifest.Problem{{
		Severity: manifest.Warn, Rule: "settings", File: s.Path, Line: s.Line("imageUpdates", i),
		Message: "this rule moves a pinned tag such as 1.2.3 to 1.2.4 without review, which Watchtower never did; " +
			"set automerge: [digest], or delete the comment about Watchtower to keep the rule",
	}}
}

// coverAllImages adds rules for the services that have none of their own. A stack's rule wins over the source's.
func (a *assignment) coverAllImages() {
	general, hasRule := map[string]int{}, map[[2]string]bool{}
	for i, e := range a.ImageUpdates {
		hasRule[[2]string{e.Stack, e.Service}] = true
		if _, hasOther := general[e.Stack]; e.All && (!hasOther || e.Cluster == a.cluster) {
			general[e.Stack] = i
		}
	}
	b := a.bundle
	for i := range b.Stacks {
		stack := &b.Stacks[i]
		index, exists := general[stack.Name]
		if !exists {
			index, exists = general[""]
		}
		if !exists {
			continue
		}
		e := a.ImageUpdates[index]
		template, _ := e.parse()
		for j := range stack.Services {
			for _, c := range stack.Services[j].StartOrder() {
				isCovered := !c.PreStart && !hasRule[[2]string{stack.Name, c.Name}] && e.covers(stack.Name, c)
				rule := e.ruleFor(template, stack.Name, c)
				if isCovered && a.runsUpdate(index, rule) && !a.noteBuilt(index, stack.Name, c) {
					b.Automation.ImageUpdates = append(b.Automation.ImageUpdates, rule)
					a.noteUncomparedTag(index, rule)
				}
			}
		}
	}
}

// noteBuilt reports whether a container's image is built, and then says that the rule does not cover it.
func (a *assignment) noteBuilt(index int, stack string, c *manifest.Container) bool {
	if c.IsBuilt() {
		a.warnings = append(a.warnings, manifest.Problem{
			Severity: manifest.Notice, Rule: "update-built", File: a.Path, Line: a.Line("imageUpdates", index),
			Message: fmt.Sprintf("%s/%s is built, so its base images are not updated; run `gitopsctl refresh %[1]s` "+
				"for moved tags, and edit FROM for new versions", stack, c.Name),
		})
	}
	return c.IsBuilt()
}

func (e imageUpdateEntry) ruleFor(rule manifest.ImageUpdate, stack string, c *manifest.Container) manifest.ImageUpdate {
	rule.Stack, rule.Service, rule.Image = stack, c.Name, c.Image
	rule.Digest = rule.Digest || strings.Contains(c.Image, "@") || !fullVersion.MatchString(c.Image)
	switch {
	case e.Group == "image":
		rule.Group = strings.TrimSpace(e.Stack + " " + ImageRepository(c.Image))
	case e.Group == "all" && e.Stack == "":
		rule.Group = "all stacks"
	default:
		rule.Group = stack
	}
	if c.Labels["com.centurylinklabs.watchtower.monitor-only"] == "true" {
		rule.Mode = manifest.UpdateNotify
	}
	return rule
}

// ImageRepository returns an image reference without its tag and digest, as it is spelled.
func ImageRepository(image string) string {
	image, _, _ = strings.Cut(image, "@")
	if colon := strings.LastIndex(image, ":"); colon > strings.LastIndex(image, "/") {
		return image[:colon]
	}
	return image
}

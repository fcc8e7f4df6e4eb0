package admission

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/imagetag"
)

// This file says how two images differ. It quotes no variable or command, because those may hold secrets.

// quoteLabel shortens text from an image, and puts it between the backticks that reports format as code.
func quoteLabel(text string) string {
	return "`" + strings.ReplaceAll(clip.Marked(text, 60), "`", "'") + "`"
}

// shortName returns the last element of the repository with the tag, as in nginx:1.27.
func (c *comparedImage) shortName() string { return path.Base(strings.Split(c.Image, "@")[0]) }

func describeNames(old, next *comparedImage) string {
	if old.repository != next.repository {
		return quoteLabel(verdict.FamiliarName(old.Image)) + " to " + quoteLabel(verdict.FamiliarName(next.Image))
	}
	return strings.Join(slices.Compact([]string{quoteLabel(old.shortName()), quoteLabel(next.shortName())}), " to ")
}

// describeVersions names the digest that was compared. It adds the version labels, unless they may come from a base
// image or add nothing to the tag.
func describeVersions(old, next *comparedImage) string {
	digest := ", digest " + quoteLabel(clip.Bytes(strings.TrimPrefix(next.digest, "sha256:"), 12))
	_, tag, _ := strings.Cut(next.shortName(), ":")
	parts, isVersion := imagetag.Split(tag)
	from, to := old.config.Version, next.config.Version
	refinesTag := strings.Count(parts.Release, ".") < 2 && strings.HasPrefix(strings.TrimPrefix(to, "v"), parts.Release+".")
	if to == "" || to == from || to == tag || isVersion && !refinesTag {
		return digest
	}
	return ", version " + quoteLabel(cmp.Or(from, "unknown")) + " to " + quoteLabel(to) + digest
}

// aroundSource matches all of a Git URL but its host and path. A login or query may be the token of a CI job.
var aroundSource = regexp.MustCompile(`(?s)^(.*@|[\w+]+://)|(\.git)?/*([?#].*)?$`)

func cleanSource(label string) string {
	return clip.Marked(aroundSource.ReplaceAllString(label, ""), 150)
}

// compareConfigs returns a clause for each difference in how two images run, apart from what the container overrides.
func compareConfigs(old, next *comparedImage) (clauses []string) {
	add := func(hasChanged bool, clause string) {
		if hasChanged {
			clauses = append(clauses, clause)
		}
	}
	addItems := func(verb string, items, others []string) {
		known := make(map[string]bool, len(others))
		for _, other := range others {
			known[path.Clean(other)] = true
		}
		for _, m := range next.Mounts {
			known[m.Target] = true
		}
		var quoted []string
		for _, item := range items {
			if !known[path.Clean(item)] {
				quoted = append(quoted, quoteLabel(item))
			}
		}
		add(len(quoted) > 0, verb+" "+state.ListSome(quoted))
	}
	from, to := cmp.Or(old.User, old.config.User, "root"), cmp.Or(next.config.User, "root")
	isSameUser := from == to || isRoot(from) && isRoot(to)
	add(next.User == "" && !isSameUser, "runs as user "+quoteLabel(to)+" instead of "+quoteLabel(from))
	addItems("declares the volume", next.config.Volumes, old.config.Volumes)
	addItems("no longer declares the volume", old.config.Volumes, next.config.Volumes)
	addItems("exposes", next.config.Ports, old.config.Ports)
	addItems("no longer exposes", old.config.Ports, next.config.Ports)
	oldEntrypoint, oldCommand := old.config.ProcessOf(next.Container)
	entrypoint, command := next.config.ProcessOf(next.Container)
	add(!slices.Equal(oldEntrypoint, entrypoint) || !slices.Equal(oldCommand, command), "changes its entrypoint or command")
	hasOwnCheck := next.Health != nil && (next.Health.Disabled || len(next.Health.Test) > 0)
	add(!hasOwnCheck && manifest.Hash(old.config.Health) != manifest.Hash(next.config.Health), "changes its health check")
	return clauses
}

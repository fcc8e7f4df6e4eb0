package settings

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/imagetag"
)

// This file reports the tags that a rule with `all` covers, but will not update.

var (
	leadingVersion = regexp.MustCompile(`^(v?)(\d+(?:\.\d+)*)(.*)$`)
	tagNumber      = regexp.MustCompile(`\d+`)
	// These suffixes differ for each release, so a newer tag of the same variant is unlikely.
	commitOrDate = regexp.MustCompile(`^([a-z]+\.|g)?[0-9a-f]{7,}$`)
	buildCounter = regexp.MustCompile(`^(r|b|ls|build\.?)\d+$`)
)

func (a *assignment) noteUncomparedTag(index int, rule manifest.ImageUpdate) {
	if rule.Digest || rule.Kinds == manifest.UpdateDigest {
		return
	}
	tag := strings.TrimPrefix(rule.Image, ImageRepository(rule.Image)+":")
	parts, isVersion := imagetag.Split(tag)
	namesOneBuild := slices.ContainsFunc(strings.Split(parts.Variant, "-"), func(word string) bool {
		return commitOrDate.MatchString(word) || buildCounter.MatchString(word)
	})
	if isVersion && !namesOneBuild {
		return
	}
	a.warnings = append(a.warnings, manifest.Problem{
		Severity: manifest.Notice, Rule: "update-uncompared", File: a.Path, Line: a.Line("imageUpdates", index),
		Message: fmt.Sprintf("%s/%s is not updated, because its tag %s cannot be compared with other builds; add "+
			"`- {stack: %[1]s, service: %[2]s, pattern: '%[4]s'}` under imageUpdates:, or exclude the service",
			rule.Stack, rule.Service, tag, suggestPattern(tag)),
	})
}

// suggestPattern returns a pattern for the other releases of a tag. It keeps variants such as -pg15.
func suggestPattern(tag string) string {
	anyNumbers := func(text string) string { return tagNumber.ReplaceAllString(regexp.QuoteMeta(text), `\d+`) }
	match := leadingVersion.FindStringSubmatch(tag)
	if match == nil {
		return anyNumbers(tag)
	}
	words := strings.Split(match[3], "-")
	for i, word := range words {
		isJoinedToVersion := i == 0
		switch commit := commitOrDate.FindStringSubmatch(word); {
		case commit != nil:
			words[i] = regexp.QuoteMeta(commit[1]) + "[0-9a-f]+"
		case isJoinedToVersion || buildCounter.MatchString(word):
			words[i] = anyNumbers(word)
		default:
			words[i] = regexp.QuoteMeta(word)
		}
	}
	return match[1] + "(" + anyNumbers(match[2]) + ")" + strings.Join(words, "-")
}

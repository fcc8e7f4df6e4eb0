package writeback

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/Masterminds/semver/v3"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var (
	validTag = regexp.MustCompile(`^\w[\w.-]{0,127}$`)
	digits   = regexp.MustCompile(`\d+`)
)

// splitImage splits a normalized image reference.
func splitImage(image string) (repository, tag, digest string) {
	repository, digest, _ = strings.Cut(image, "@")
	if colon := strings.LastIndex(repository, ":"); colon > strings.LastIndex(repository, "/") {
		return repository[:colon], repository[colon+1:], digest
	}
	return repository, "", digest
}

// version is a tag with its sort key.
type version struct {
	tag    string
	semver *semver.Version // nil without a range
	parts  int             // of the semantic version: 2 for 1.4
	key    string          // without a range
}

func (v version) compare(other version) int {
	if v.semver != nil {
		return v.semver.Compare(other.semver)
	}
	return strings.Compare(v.key, other.key)
}

func parseVersion(tag string, pattern *regexp.Regexp, isSemver bool) (v version, ok bool) {
	match := pattern.FindStringSubmatch(tag)
	if match == nil || !validTag.MatchString(tag) {
		return v, false
	}
	text := match[min(1, len(match)-1)]
	if !isSemver {
		// A length prefix makes numbers sort by value.
		return version{tag: tag, key: digits.ReplaceAllStringFunc(text, func(number string) string {
			number = strings.TrimLeft(number, "0")
			return fmt.Sprintf("%03d%s", len(number), number)
		})}, true
	}
	parsed, err := semver.NewVersion(text)
	release, _, _ := strings.Cut(text, "-")
	return version{tag: tag, semver: parsed, parts: strings.Count(release, ".") + 1}, err == nil
}

// newerTags returns the tags that match a rule and are newer than the current one, newest first. A
// semantic version must have as many parts as the current one, so 1.4.2 never becomes the floating 1.5.
func newerTags(rule manifest.ImageUpdate, currentTag string, tags []string) ([]string, error) {
	pattern, patternErr := regexp.Compile("^(?:" + cmp.Or(rule.Pattern, ".*") + ")$")
	allowed, rangeErr := semver.NewConstraint(cmp.Or(rule.Semver, "*"))
	if err := cmp.Or(patternErr, rangeErr); err != nil {
		return nil, err
	}
	current, isComparable := parseVersion(currentTag, pattern, rule.Semver != "")
	var newer []version
	for _, tag := range tags {
		v, ok := parseVersion(tag, pattern, rule.Semver != "")
		if !ok || (v.semver != nil && !allowed.Check(v.semver)) {
			continue
		}
		if !isComparable || (v.compare(current) > 0 && v.parts == current.parts) {
			newer = append(newer, v)
		}
	}
	slices.SortFunc(newer, func(a, b version) int {
		return cmp.Or(b.compare(a), b.parts-a.parts, strings.Compare(a.tag, b.tag))
	})
	out := make([]string, len(newer))
	for i, v := range newer {
		out[i] = v.tag
	}
	return out, nil
}

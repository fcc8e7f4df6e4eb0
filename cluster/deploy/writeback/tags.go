package writeback

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/Masterminds/semver/v3"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/imagetag"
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
	tag     string
	semver  *semver.Version // nil without a range
	parts   int             // of the semantic version: 2 for 1.4
	variant string          // what follows the semantic version, such as -alpine
	key     string          // with a range, of the numbers only
	build   string          // the sort key of a suffix such as -ls45
}

// compare orders versions. Of two builds of one version, as in -ls45 and -ls46, the higher number is newer.
func (v version) compare(other version) int {
	order := strings.Compare(v.key, other.key)
	if order == 0 && v.semver != nil {
		order = v.semver.Compare(other.semver)
	}
	if order == 0 && digits.ReplaceAllString(v.tag, "0") == digits.ReplaceAllString(other.tag, "0") {
		return strings.Compare(sortKey(v.tag), sortKey(other.tag))
	}
	return order
}

// isUpdateOf reports whether a version is newer and has the same form. A higher version with a lower build number is
// from an earlier numbering scheme.
func (v version) isUpdateOf(current version) bool {
	hasSameForm := v.parts == current.parts && v.variant == current.variant && (v.build == "") == (current.build == "")
	return hasSameForm && v.compare(current) > 0 && v.build >= current.build
}

// sortKey prefixes each number with its length, so that numbers sort by value.
func sortKey(text string) string {
	return digits.ReplaceAllStringFunc(text, func(number string) string {
		number = strings.TrimLeft(number, "0")
		return fmt.Sprintf("%03d%s", len(number), number)
	})
}

func parseVersion(tag string, pattern *regexp.Regexp, isSemver bool) (v version, ok bool) {
	match := pattern.FindStringSubmatch(tag)
	if match == nil || !validTag.MatchString(tag) {
		return v, false
	}
	text := match[min(1, len(match)-1)]
	if !isSemver {
		return version{tag: tag, key: sortKey(text)}, true
	}
	part, isVersion := imagetag.Split(text)
	if !isVersion {
		return v, false
	}
	numbers := part.Release + part.Fourth
	parsed, err := semver.NewVersion(part.Release + part.Prerelease)
	return version{
		tag: tag, semver: parsed, key: sortKey(numbers), parts: strings.Count(numbers, ".") + 1,
		variant: part.Variant, build: sortKey(part.Build),
	}, err == nil
}

// newerTags returns the tags that match a rule and are newer than the current one, newest first. A semantic version
// keeps its precision and its variant, so 1.4.2-alpine becomes neither the floating 1.5-alpine nor 1.4.3.
func newerTags(rule manifest.ImageUpdate, currentTag string, tags []string) ([]string, error) {
	pattern, patternErr := regexp.Compile("^(?:" + cmp.Or(rule.Pattern, ".*") + ")$")
	allowed, rangeErr := semver.NewConstraint(cmp.Or(rule.Semver, "*"))
	if err := cmp.Or(patternErr, rangeErr); err != nil {
		return nil, err
	}
	current, isComparable := parseVersion(currentTag, pattern, rule.Semver != "")
	switch {
	case !slices.ContainsFunc(tags, pattern.MatchString) && rule.Pattern != "":
		return nil, fmt.Errorf("the pattern matches none of the %d tags; it must match a whole tag", len(tags))
	case !isComparable:
		return nil, fmt.Errorf("the rule cannot compare the current tag %q, so an update could be a downgrade; "+
			"set a tag that the rule matches, or a pattern whose first group is the version", currentTag)
	}
	var newer []version
	for _, tag := range tags {
		v, ok := parseVersion(tag, pattern, rule.Semver != "")
		if !ok || (v.semver != nil && !allowed.Check(v.semver)) {
			continue
		}
		if v.isUpdateOf(current) {
			newer = append(newer, v)
		}
	}
	slices.SortFunc(newer, func(a, b version) int { return cmp.Or(b.compare(a), strings.Compare(a.tag, b.tag)) })
	out := make([]string, len(newer))
	for i, v := range newer {
		out[i] = v.tag
	}
	return out, nil
}

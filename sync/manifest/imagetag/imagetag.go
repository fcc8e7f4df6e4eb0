// Package imagetag splits image tags into the parts that updates compare.
package imagetag

import "regexp"

var grammar = regexp.MustCompile(
	`^v?(\d+(?:\.\d+){0,2})(\.\d+)?(-(?i:alpha|beta|rc|pre|preview)(?:[.-]?\d+)*)?(-.+?)??(-ls\d+)?$`)

// Parts are the parts of a tag such as v1.2.3.4-rc1-alpine-ls5. Each keeps its separator, and only Release is required.
type Parts struct {
	Release    string // up to three numbers
	Fourth     string // a fourth number
	Prerelease string
	Variant    string // any other suffix
	Build      string // the build number of a linuxserver.io image
}

// Split returns the parts of a tag, and reports whether it is a version.
func Split(tag string) (Parts, bool) {
	match := grammar.FindStringSubmatch(tag)
	if match == nil {
		return Parts{}, false
	}
	return Parts{Release: match[1], Fourth: match[2], Prerelease: match[3], Variant: match[4], Build: match[5]}, true
}

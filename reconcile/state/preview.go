package state

import "strings"

// ParentSource returns SOURCE for the source of a pull request preview, which is named SOURCE#NUMBER.
// It returns any other name unchanged.
func ParentSource(name string) (parent string, isPreview bool) {
	parent, _, isPreview = strings.Cut(name, "#")
	return parent, isPreview
}

package extension

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fieldReader validates the fields of one object, such as a metric or a route, and reports problems at their
// position.
type fieldReader struct {
	c       *Converter
	service string
	rule    string // of its problems
	path    []string
	locate  func(path []string) manifest.Pos // returns the position of a path
}

// newFieldReader returns a reader for the object at a path of the document.
func (c *Converter) newFieldReader(service, rule string, path ...string) fieldReader {
	return fieldReader{c: c, service: service, rule: rule, path: path, locate: func(path []string) manifest.Pos {
		pos, _ := c.Locate(path...)
		return pos
	}}
}

// below returns a reader for a nested object.
func (r *fieldReader) below(path ...string) *fieldReader {
	nested := *r
	nested.path = slices.Concat(r.path, path)
	return &nested
}

// refuse records an error at a key of the object, or at the object if key is empty.
func (r *fieldReader) refuse(key, format string, args ...any) {
	path := r.path
	if key != "" {
		path = append(slices.Clip(path), key)
	}
	r.c.Add(manifest.Error, r.rule, r.locate(path), r.service, format, args...)
}

// interval parses a duration of at least one second. It returns fallback if the text is empty or invalid.
func (r *fieldReader) interval(key, text string, fallback manifest.Duration) manifest.Duration {
	if text == "" {
		return fallback
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < time.Second {
		r.refuse(key, "%s is %q; use a duration of at least 1s, such as 30s", key, text)
		return fallback
	}
	return manifest.Duration(d)
}

// option is one of several keys that exclude each other.
type option struct {
	name  string
	isSet bool
}

// setOptions returns the names of the options that are set.
func setOptions(options ...option) (names []string) {
	for _, o := range options {
		if o.isSet {
			names = append(names, o.name)
		}
	}
	return names
}

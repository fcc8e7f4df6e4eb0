package checkout

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// BuildContext hashes the files of an image build context. The first of the ignore files that exists applies.
func (t *Tree) BuildContext(dir string, ignoreFiles []string) (_ Content, isIgnored func(name string) bool, _ error) {
	top, err := t.Resolve(dir)
	if err != nil {
		_, unusable := t.omittedAround(dir, nil)
		return Content{}, nil, cmp.Or(unusable, err)
	}
	ignore, err := t.readDockerignore(ignoreFiles)
	if err != nil {
		return Content{}, nil, err
	}
	w := listing{tree: t, top: top, blobs: map[string]manifest.BlobRef{}}
	w.skip = func(name string, isDir bool) bool {
		matches, _ := ignore.MatchesOrParentMatches(w.relative(name)) // a malformed pattern matches nothing
		mayHaveExceptions := isDir && ignore.Exclusions()
		return matches && !mayHaveExceptions
	}
	omitted, err := t.omittedAround(top, w.skip)
	if err != nil {
		return Content{}, nil, err
	}
	if err = w.walk(top); errors.As(err, new(LimitError)) {
		err = LimitError{fmt.Sprintf("build context %s has more than %d files or %s, or a file over %s; "+
			"exclude files with .dockerignore",
			dir, t.Limits.ContentFiles, manifest.Bytes(t.Limits.ContentSize), manifest.Bytes(t.Limits.MountedFileSize))}
	}
	return Content{Digest: w.store(), Blobs: w.blobs, Omitted: append(omitted, w.omitted...)},
		func(name string) bool { return w.skip(name, false) }, err
}

func (t *Tree) readDockerignore(candidates []string) (*patternmatcher.PatternMatcher, error) {
	for _, file := range candidates {
		data, err := t.Read(file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		patterns, readErr := ignorefile.ReadAll(bytes.NewReader(data))
		matcher, err := patternmatcher.New(patterns)
		if err = cmp.Or(readErr, err); err != nil {
			return nil, fmt.Errorf("%s: %w; correct the pattern", file, err)
		}
		return matcher, nil
	}
	return patternmatcher.New(nil)
}

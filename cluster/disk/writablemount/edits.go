package writablemount

import (
	"cmp"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"
)

// This file tells the edits that a commit must not discard from what a program writes whenever it is deployed, as when it
// reformats its configuration.

// noteDeployed records what programs had made of the new files when the deployment that brought them ended.
func (c *workCopy) noteDeployed(endedAt func() time.Time) error {
	names := slices.DeleteFunc(slices.Collect(maps.Keys(c.Files)), func(name string) bool { return !c.Files[name].IsNew })
	if len(names) == 0 {
		return nil
	}
	end := endedAt()
	if end.IsZero() {
		return nil
	}
	root, err := c.openFiles()
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range names {
		e := c.Files[name]
		e.IsNew = false
		if info, err := root.Lstat(name); err == nil && info.ModTime().Before(end) && !e.matches(root, name) {
			e.Deployed, _ = sumOf(root, name) // a file that cannot be read counts as edited
		}
		c.Files[name] = e
	}
	return c.save()
}

// FindDiscardedEdit returns the path, from the stack's directory, of a file whose edit the files with a digest would
// discard, or "". Those of the file's own deployment do not count. fetch is like [Version.Fetch].
func (s *Store) FindDiscardedEdit(k Key, digest string, fetch func(digest string) (string, error)) (string, error) {
	copies, unlock, err := s.open(s.dirOf(k))
	defer unlock()
	for _, c := range copies {
		if name, err := c.findDiscardedEdit(digest, fetch); err != nil || name != "" {
			return name, err
		}
	}
	return "", err
}

func (c *workCopy) findDiscardedEdit(digest string, fetch func(digest string) (string, error)) (string, error) {
	versionOf := func(digest string) Version {
		digest, _, _ = strings.Cut(digest, "-") // the mode of a mounted file
		return Version{Digest: digest, Fetch: func() (string, error) { return fetch(digest) }}
	}
	src, next, err := c.readVersion(versionOf(digest))
	if err != nil {
		return "", err
	}
	defer src.Close()
	base, _, _ := c.readVersion(versionOf(c.Digest)) // without it, all lines count as edited
	if base.Root != nil {
		defer base.Close()
	}
	root, err := c.openFiles()
	if err != nil {
		return "", err
	}
	defer root.Close()
	for _, name := range slices.Sorted(maps.Keys(next)) {
		was := c.Files[name]
		if was.content == next[name].content || was.IsNew || isBlank(root, name) {
			continue
		}
		sum, err := sumOf(root, name)
		if err != nil || slices.Contains([]string{was.Sum, was.Deployed, next[name].Sum}, sum) {
			continue
		}
		if !hasEdit(base.countLines(name), source{Root: root}.countLines(name), src.countLines(name)) {
			if !c.IsDir {
				return c.Source, nil
			}
			return path.Join(c.Source, name), nil
		}
	}
	return "", nil
}

// maxMergedSize limits the files whose lines are compared. A larger one must be committed exactly as it is.
const maxMergedSize = 1 << 20

// countLines returns how often each line occurs in a file, or nil.
func (s source) countLines(name string) map[string]int {
	if s.Root == nil {
		return nil
	}
	f, err := openRegular(s.Root, cmp.Or(s.file, name), os.O_RDONLY)
	if err != nil {
		return nil
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxMergedSize+1))
	if err != nil || len(text) > maxMergedSize {
		return nil
	}
	counts := map[string]int{}
	for line := range strings.Lines(string(text)) {
		counts[strings.TrimRight(line, "\r\n")]++
	}
	return counts
}

// hasEdit reports whether a commit has each line that a program has added, and none that it has removed.
func hasEdit(base, edited, next map[string]int) bool {
	for _, lines := range []map[string]int{base, edited} {
		for line := range lines {
			if edited[line] > base[line] && next[line] < edited[line] || edited[line] < base[line] && next[line] > edited[line] {
				return false
			}
		}
	}
	isOnlyReordered := maps.Equal(base, edited)
	return edited != nil && !isOnlyReordered
}

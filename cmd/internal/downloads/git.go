package downloads

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/render"
)

var commitPattern = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// maxRepository limits the fetch from which the files are taken.
const maxRepository = 512 << 20

// visitCommit checks out the commit that a remote names, without the files over maxFile.
func (c Cache) visitCommit(ctx context.Context, r render.Remote, maxFile int64, visit func(*git.Checkout) error) error {
	if !strings.HasPrefix(r.URL, "https://") && !strings.HasPrefix(r.URL, "http://") {
		return errors.New("use an https:// URL; for a private repository, use a submodule")
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(c.Dir, "git")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	store, err := git.Open(dir, git.Limits{File: maxFile, Object: maxRepository, Pack: maxRepository, Tree: maxRepository, Time: timeout})
	if err != nil {
		return err
	}
	defer store.Close()
	spec, tip := git.Spec{Name: "download", URL: r.URL}, git.Tip{Commit: cmp.Or(r.Digest, r.Version)}
	if !commitPattern.MatchString(tip.Commit) {
		spec.Branch = r.Version
		if tip, err = store.Resolve(ctx, spec); errors.Is(err, git.RefNotFound) && r.Version != "" {
			spec.Branch, spec.Tag = "", r.Version
			tip, err = store.Resolve(ctx, spec)
		}
		if err != nil {
			return err
		}
	}
	return store.Visit(ctx, "download", spec, tip, visit)
}

// fetchGit downloads the files of a commit. Files over 1 MiB and links are left out.
func (c Cache) fetchGit(ctx context.Context, r render.Remote) (got render.Download, err error) {
	var set fileSet
	err = c.visitCommit(ctx, r, 1<<20, func(co *git.Checkout) error {
		got.Digest = co.Commit
		tree := os.DirFS(co.Dir)
		return fs.WalkDir(tree, ".", func(name string, e fs.DirEntry, err error) error {
			if err != nil || !e.Type().IsRegular() {
				return err
			}
			data, err := fs.ReadFile(tree, name)
			return set.add(name, int64(len(data)), func() ([]byte, error) { return data, err })
		})
	})
	got.Files = set.files
	return got, err
}

package downloads

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"os"
	"path"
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
	if u, err := url.Parse(r.URL); err == nil {
		spec.PlainHTTP = c.isPlain(u.Host)
	}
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
	err = c.visitCommit(ctx, r, 1<<20, func(co *git.Checkout) error {
		set := newSelection(os.DirFS(co.Dir))
		err := set.addAll(".")
		if got.IsPartial = err != nil && len(r.Paths) > 0; got.IsPartial {
			set = newSelection(set.tree)
			for _, name := range r.Paths {
				if err = set.addPath(path.Clean(name)); err != nil {
					break
				}
			}
		}
		got.Digest, got.Files = co.Commit, set.files
		return err
	})
	return got, err
}

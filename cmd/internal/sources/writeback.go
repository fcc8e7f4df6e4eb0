package sources

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/deploy/writeback"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const defaultAuthor = "gitopsd <gitopsd@localhost>"

// Rules implements [writeback.Repositories].
func (r *Reviews) Rules(source string) (string, manifest.Automation) {
	latest := r.latestOf(source)
	if !r.IsReady(source) {
		return "", latest.rules
	}
	return latest.commit, latest.rules
}

// Loaded implements [writeback.Repositories].
func (r *Reviews) Loaded() <-chan struct{} {
	r.stateMu.Lock()
	defer r.stateMu.Unlock()
	return r.loaded
}

// Forge implements [writeback.Repositories].
func (r *Reviews) Forge(source string) (forge.Client, error) {
	src := r.latestOf(source).Source
	if forge.Settings(src).Kind == "" {
		return nil, fmt.Errorf("source %s cannot open pull requests; add it again with --forge", source)
	}
	return forgeClient(src)
}

// Push implements [writeback.Repositories].
func (r *Reviews) Push(ctx context.Context, change writeback.Change) error {
	s, src, err := r.open(change.Source, "plan")
	if err != nil {
		return err
	}
	settings := forge.Settings(src)
	e, _ := r.view().Sources.Get(src.Name)
	commit := git.NewCommit{
		Parent: change.Parent, Branch: change.Branch, Message: change.Subject + "\n\n" + change.Body,
		Author: cmp.Or(settings.Author, defaultAuthor), When: time.Now(), SigningKey: settings.SigningKey,
		Verify: change.Branch == e.Value.Accepted.Ref, // or the commit would block the source
	}
	err = s.store.VisitMerge(ctx, src.Name, spec(src), change.Parent, change.Parent, func(co *git.Checkout) error {
		loaded, err := renderFetching(ctx, co, func() (*admission.Loaded, error) { return s.render(ctx, src, co) })
		if err == nil {
			commit.Files, err = editImages(co.Dir, loaded.Bundle, change)
		}
		return err
	})
	if err != nil {
		return err
	}
	remote := spec(src)
	if settings.Token != "" || settings.AppID != "" { // the source's own token may be read-only
		if remote.Auth.Issuer, err = forgeClient(src); err != nil {
			return err
		}
	}
	defer r.Trigger(src.Name)
	if err = s.store.Push(ctx, remote, commit); errors.Is(err, git.BranchMoved) {
		return writeback.ErrBranchMoved
	} else if errors.Is(err, git.AuthFailed) {
		return fmt.Errorf("%w; a push also needs write access", err)
	}
	return err
}

// editImages returns the changed files. It skips services that the target lacks or runs from another repository.
func editImages(dir string, b *manifest.Bundle, change writeback.Change) (map[string][]byte, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	editor, matched := compose.Editor{Tree: root.FS(), Bundle: b}, false
	for _, key := range slices.Sorted(maps.Keys(change.Images)) {
		stack, service, hasStack := strings.Cut(key, "/")
		if !hasStack {
			stack, service = change.Stack, key
		}
		err := editor.UpdateImage(stack, change.File, service, change.Images[key])
		if err == nil {
			matched = true
		} else if !errors.Is(err, compose.ErrNoService) && !errors.Is(err, compose.ErrOtherImage) {
			return nil, err
		}
	}
	if !matched {
		return nil, fmt.Errorf("%s has no service with the same name and image repository", change.Stack+change.File)
	}
	if len(editor.Changed) == 0 {
		return nil, writeback.ErrUnchanged
	}
	return editor.Changed, nil
}

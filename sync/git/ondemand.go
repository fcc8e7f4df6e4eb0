package git

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/go-git/go-git/v5/plumbing"
)

// This file fetches submodules and LFS objects when a reader of a checkout needs them. Those that
// nothing reads cost no download and contact no server.

// maxSubmodules bounds the submodules that are fetched for one commit, including nested ones.
const maxSubmodules = 100

// demand tracks what the reader of a work tree has requested.
type demand struct {
	mu         sync.Mutex
	requested  map[string]bool
	failures   map[string]string // error by path
	submodules int
}

func (e *entry) isUnfetched() bool { return e.LFS || e.Mode == modeSubmodule }

// request notes the unfetched entry at or above a path. It returns a suffix for the path's hash,
// which changes when the entry fails to be fetched.
func (c *Checkout) request(name string, e *entry) string {
	if len(c.Problems) == 0 {
		return ""
	}
	for dir := path.Dir(name); e == nil && dir != "."; dir = path.Dir(dir) {
		e, _ = c.list.find(dir)
	}
	if e == nil || !e.isUnfetched() {
		return ""
	}
	c.demand.mu.Lock()
	defer c.demand.mu.Unlock()
	if failure, failed := c.demand.failures[e.Path]; failed {
		return fmt.Sprintf("!%x", crc32.ChecksumIEEE([]byte(failure)))
	}
	c.demand.requested[e.Path] = true
	return ""
}

// FetchRequested fetches the submodules and LFS files that [Checkout.Hash] was called for, and
// reports whether there were any. The caller should then read the checkout again. One that cannot be
// fetched stays among the Problems, with the cause. It may be called only during [Store.Visit].
func (c *Checkout) FetchRequested(ctx context.Context) (changed bool, err error) {
	if len(c.demand.requested) == 0 {
		return false, nil
	}
	names := slices.Sorted(maps.Keys(c.demand.requested))
	clear(c.demand.requested)
	err = c.store.withRepository(ctx, "fetch", *c.spec, func(ctx context.Context, repo *repository) error {
		return c.fetchEntries(ctx, repo, names)
	})
	return err == nil, err
}

func (c *Checkout) fetchEntries(ctx context.Context, repo *repository, names []string) error {
	pointers := map[string][]string{} // by the directory of their repository
	for _, name := range names {
		if e, _ := c.list.find(name); e.LFS {
			pointers[c.repositoryOf(name)] = append(pointers[c.repositoryOf(name)], name)
		} else {
			c.recordFailure(name, "submodule", c.fetchSubmodule(ctx, repo, e))
		}
	}
	for dir, files := range pointers {
		c.fetchLFS(ctx, dir, files)
	}
	list, err := c.store.updateWorktree(ctx, c.worktree, repo.objects, plumbing.NewHash(c.Tree))
	if err != nil {
		return err
	}
	c.list = list
	c.Problems = slices.Clone(list.Problems)
	for _, name := range names {
		if e, _ := list.find(name); e.isUnfetched() && c.demand.failures[name] == "" {
			c.recordFailure(name, "entry", errors.New("it cannot be checked out"))
		}
	}
	for i, p := range c.Problems {
		if failure := c.demand.failures[p.Path]; failure != "" && p.Kind != ProblemCollision {
			c.Problems[i].Text = failure
		}
	}
	return nil
}

func (c *Checkout) recordFailure(name, kind string, err error) {
	if err != nil {
		c.demand.failures[name] = redact(fmt.Sprintf("cannot fetch the %s: %v", kind, err), c.spec.secrets())
	}
}

// Incomplete reports whether a requested submodule or LFS file could not be fetched.
func (c *Checkout) Incomplete() bool { return len(c.demand.failures) > 0 }

// Submodules returns the directories of the submodules that are checked out.
func (c *Checkout) Submodules() (dirs []string) {
	if _, ok := c.list.find(gitmodules); !ok {
		return nil
	}
	for i := range c.list.Entries {
		if dir, ok := strings.CutSuffix(c.list.Entries[i].Path, submoduleMark); ok {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// repositoryOf returns the directory of the submodule that holds a path, or "." for the source.
func (c *Checkout) repositoryOf(name string) string {
	dir := path.Dir(name)
	for ; dir != "."; dir = path.Dir(dir) {
		if _, ok := c.list.find(dir + submoduleMark); ok {
			break
		}
	}
	return dir
}

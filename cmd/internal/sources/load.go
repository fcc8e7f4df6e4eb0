package sources

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cmd/internal/formats"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// previewTree names the work tree in which refs other than the followed one are rendered.
func previewTree(source string) string { return source + "/preview" }

// Load implements admission.Sources. A revision without a commit is a preview of rev.Ref.
func (s *Sources) Load(ctx context.Context, src admission.Source, rev manifest.Revision) (*admission.Loaded, error) {
	s.loading.RLock()
	defer s.loading.RUnlock()
	sp, tip, tree := spec(src), s.tipOf(src.Name, rev), src.Name
	isTag := src.FollowsTags()
	if rev.Commit == "" {
		var err error
		if tip, isTag, err = s.find(ctx, sp, rev.Ref); err != nil {
			return nil, err
		}
		if sp.Tag != "" && rev.Ref != "" && tip.Ref != "" {
			sp.Tag = tip.Ref // a signed tag must carry the name that is previewed
		}
		tree = previewTree(src.Name)
	}
	if src.TagRange != "" && isTag {
		src.Tag = tip.Ref
	}
	var loaded *admission.Loaded
	err := s.store.Visit(ctx, tree, sp, tip, func(co *git.Checkout) (err error) {
		loaded, err = renderFetching(ctx, co, func() (*admission.Loaded, error) { return s.render(ctx, src, co) })
		if err == nil && rev.Commit != "" {
			s.rememberOrigins(loaded.Bundle, co.Submodules())
		}
		return err
	})
	if why, bad := unsigned(err); bad {
		return &admission.Loaded{Bundle: &manifest.Bundle{Source: src.Name, Revision: revision(tip)}, Unsigned: why}, nil
	}
	return loaded, err
}

// tipOf returns the tip of a revision, with its tag object if the latest poll found that revision.
func (s *Sources) tipOf(source string, rev manifest.Revision) git.Tip {
	s.mu.Lock()
	defer s.mu.Unlock()
	if tip := s.tips[source]; revision(tip) == rev {
		return tip
	}
	return git.Tip{Ref: rev.Ref, Commit: rev.Commit}
}

func (s *Sources) render(ctx context.Context, src admission.Source, co *git.Checkout) (*admission.Loaded, error) {
	if src.Policy {
		return loadPolicy(src, co), nil
	}
	var omitted []manifest.Problem
	for _, p := range co.Problems {
		omitted = append(omitted, manifest.Problem{
			Severity: manifest.Notice, Rule: manifest.RuleTree + string(p.Kind), File: p.Path, Message: p.Text,
		})
	}
	links := co.UnresolvedLinks()
	var cache *render.Cache
	if src.EnabledService == "" {
		cache = s.cache(src.Name)
	}
	tag := src.Tag
	if src.TagRange != "" {
		tag = cmp.Or(tag, src.DefaultTag)
	}
	b, err := render.Load(ctx, render.Options{
		Readers:     formats.Readers,
		Root:        co.Dir,
		Path:        src.Path,
		Source:      src.Name,
		Revision:    manifest.Revision{Ref: co.Ref, Commit: co.Commit},
		Tag:         strings.TrimPrefix(tag, "refs/tags/"),
		URLs:        []string{src.URL},
		Branch:      src.Branch,
		Cluster:     s.config.Cluster,
		HostCluster: s.config.hostCluster,
		Hash:        co.Hash,
		Values:      src.Values,
		Cache:       cache,
		Fetcher:     s.config.Downloads,
		Omitted:     omitted,
		Links:       links,
		Limits:      render.Limits{MountedFileSize: s.config.MaxFileSize},

		EnabledService: src.EnabledService,
	})
	if err != nil {
		return nil, fmt.Errorf("render %s@%s: %w", src.Name, co.Ref, err)
	}
	for _, p := range withoutUnrelatedLinks(omitted, src) {
		if links[p.File] == "" || !isBelowMount(b, p.File) {
			b.Problems = append(b.Problems, p)
		}
	}
	manifest.SortProblems(b.Problems)
	open := func(ref manifest.BlobRef) (io.ReadCloser, error) {
		if ref.Data != nil {
			return io.NopCloser(bytes.NewReader(ref.Data)), nil
		}
		return co.Open(context.WithoutCancel(ctx), ref.Path) // may be called after Load; the store sets a deadline
	}
	return &admission.Loaded{Bundle: b, Open: open, Read: func(ref manifest.BlobRef) ([]byte, error) {
		r, err := open(ref)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		return io.ReadAll(r)
	}}, nil
}

// isBelowMount reports whether a file is in a directory that some stack mounts.
func isBelowMount(b *manifest.Bundle, file string) bool {
	for i := range b.Stacks {
		for k := range b.Stacks[i].Services {
			for _, c := range b.Stacks[i].Services[k].StartOrder() {
				for _, m := range c.Mounts {
					dir := path.Join(b.Stacks[i].Dir, m.Source)
					if m.Dir && m.Source != "" && (dir == "." || strings.HasPrefix(file, dir+"/")) {
						return true
					}
				}
			}
		}
	}
	return false
}

// loadPolicy reads a policy source. What is wrong with it is a problem of its revision.
func loadPolicy(src admission.Source, co *git.Checkout) *admission.Loaded {
	b := &manifest.Bundle{Source: src.Name, Revision: manifest.Revision{Ref: co.Ref, Commit: co.Commit}}
	root, err := os.OpenRoot(filepath.Join(co.Dir, filepath.FromSlash(src.Path)))
	if err == nil {
		defer root.Close()
		var rules policy.Source
		if rules, err = policy.LoadSource(root.FS()); err == nil {
			b.Policy = policy.EncodeProposal(rules, root.FS())
			b.Problems = policy.Notices(root.FS())
			return &admission.Loaded{Bundle: b, Policy: rules}
		}
	}
	b.Problems = policy.Problems(catalog.PolicyBroken, err)
	return &admission.Loaded{Bundle: b}
}

var (
	fullCommit   = regexp.MustCompile(`^[0-9a-f]{40}$`)
	commitPrefix = regexp.MustCompile(`^[0-9a-f]{1,40}$`)
)

// withRef returns a spec that follows a branch or a tag, or without either the default branch.
func withRef(sp git.Spec, branch, tag string) git.Spec {
	sp.Branch = branch
	sp.Tag = tag
	sp.TagRange = ""
	return sp
}

// find resolves a branch, a tag, a full ref such as refs/pull/7/head, or a commit ID; "" is the followed ref.
func (s *Sources) find(ctx context.Context, sp git.Spec, ref string) (tip git.Tip, isTag bool, err error) {
	switch {
	case ref == "":
		tip, err = s.store.Resolve(ctx, sp)
		return tip, sp.Tag+sp.TagRange != "", err
	case fullCommit.MatchString(ref):
		if sp.TagsOf = ref; sp.TagRange != "" { // its tag has its signature and GITOPS_TAG
			if tip, err = s.store.Resolve(ctx, sp); !errors.Is(err, git.RefNotFound) {
				return tip, true, err
			}
		}
		return git.Tip{Commit: ref}, false, nil
	}
	tip, err = s.store.Resolve(ctx, withRef(sp, ref, ""))
	if errors.Is(err, git.RefNotFound) && !strings.HasPrefix(ref, "refs/") {
		if t, terr := s.store.Resolve(ctx, withRef(sp, "", ref)); terr == nil {
			return t, true, nil
		}
	}
	return tip, strings.HasPrefix(ref, "refs/tags/"), err
}

// unsigned says whether a commit was refused for its signature.
func unsigned(err error) (*state.Reason, bool) {
	for _, r := range []git.Reason{git.Unsigned, git.UnknownSigner, git.BadSignature} {
		if errors.Is(err, r) {
			return &state.Reason{ID: catalog.SourceUnsigned, Message: err.Error()}, true
		}
	}
	return nil, false
}

// Rendered counts the stacks that were rendered so far.
func (s *Sources) Rendered() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.caches {
		n += c.Stats().Rendered
	}
	return n
}

func (s *Sources) cache(source string) *render.Cache {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.caches[source]
	if c == nil {
		c = &render.Cache{}
		s.caches[source] = c
	}
	return c
}

package git

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/Masterminds/semver/v3"
	"github.com/go-git/go-git/v5/plumbing"

	"github.com/gitopsd/gitopsd/sync/plain"
)

// remote is one session with a repository: a list of refs, then at most one fetch.
type remote interface {
	refs(ctx context.Context) (*advertisement, error)
	// fetch requests objects and passes their pack to sink, which must read all of it. It returns the shallow commits.
	fetch(ctx context.Context, req fetchRequest, sink func(io.Reader) error) (shallow []string, err error)
	close()
}

// fetchRequest requests one object and everything that it references. IDs are hexadecimal.
type fetchRequest struct {
	want    string
	have    []string                 // commits that are stored with their trees
	shallow []string                 // commits that are stored without their parents
	depth   int                      // commits to send, counted from want; fullDepth for all
	tmp     string                   // directory for temporary files
	has     func(plumbing.Hash) bool // reports whether an object is stored; a local remote uses it instead of have
}

// fullDepth is what git sends for fetch --unshallow.
const fullDepth = 2147483647

// advertisement lists the refs of a repository.
type advertisement struct {
	refs            map[string]string // object ID by full name
	peeled          map[string]string // the final target of each annotated tag
	head            string            // full name of the branch that HEAD points to; "" if it is not advertised
	servesAnyCommit bool              // a want may be any reachable commit, not only a tip
	movedTo         string            // the URL that the server redirects to, if it has another repository name
}

const (
	maxAdvertisement = 64 << 20 // bytes
	maxRefs          = 500_000
)

// openRemote returns the remote for a location. It does not connect yet.
func openRemote(spec Spec, l location, limits Limits) (remote, error) {
	var err error
	r := &smartRemote{packLimit: limits.Pack, secrets: spec.secrets()}
	switch l.scheme {
	case schemeLocal:
		return openLocal(l, limits)
	case schemeSSH:
		r.session, err = openSSH(spec, l, limits)
	default:
		r.session, err = openHTTPSession(spec, l, limits)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// tip returns the tip of the ref that spec follows.
func (a *advertisement) tip(spec Spec) (Tip, error) {
	if len(a.refs) == 0 {
		return Tip{}, fail(EmptyRepository, "the repository has no commits", "push a commit")
	}
	if spec.TagRange != "" {
		return a.highestTag(spec)
	}
	name := spec.refName()
	if name == "" {
		name = a.defaultBranch()
	}
	if name == "" {
		return Tip{}, fail(RefNotFound, "the repository's HEAD points to a branch without commits",
			"use --branch ("+a.suggestRefs("refs/heads/", "")+")")
	}
	id, ok := a.refs[name]
	switch {
	case ok:
		return Tip{Ref: shortRef(name), Commit: cmp.Or(a.peeled[name], id), Object: id}, nil
	case spec.Tag != "":
		return Tip{}, a.refNotFound(strings.TrimPrefix(spec.Tag, tagRefs.prefix), tagRefs, branchRefs)
	}
	return Tip{}, a.refNotFound(spec.Branch, branchRefs, tagRefs)
}

// highestTag returns the tip of a valid tag range. A tag without a dot, such as v1 or a date, is no version.
func (a *advertisement) highestTag(spec Spec) (tip Tip, _ error) {
	within, _ := semver.NewConstraint(spec.TagRange)
	var highest *semver.Version
	for ref, id := range a.refs {
		name, isTag := strings.CutPrefix(ref, tagRefs.prefix)
		commit := cmp.Or(a.peeled[ref], id)
		if !isTag || !strings.Contains(name, ".") || commit != cmp.Or(spec.TagsOf, commit) {
			continue
		}
		version, err := semver.NewVersion(name)
		if err != nil || !within.Check(version) {
			continue
		}
		if highest == nil || cmp.Or(version.Compare(highest), strings.Compare(name, tip.Ref)) > 0 {
			highest = version
			tip = Tip{Ref: name, Commit: commit, Object: id}
		}
	}
	if highest == nil {
		return tip, a.refNotFound(spec.TagRange, tagRefs, branchRefs)
	}
	return tip, nil
}

// refNamespace is a kind of ref, named like the flag that selects it.
type refNamespace struct{ kind, prefix string }

var (
	branchRefs = refNamespace{"branch", "refs/heads/"}
	tagRefs    = refNamespace{"tag", "refs/tags/"}
)

func (a *advertisement) refNotFound(name string, wanted, other refNamespace) error {
	hint := "push it first"
	if _, ok := a.refs[other.prefix+name]; ok {
		hint = "there is a " + other.kind + " with that name; use --" + other.kind + " instead"
	} else if available := a.suggestRefs(wanted.prefix, name); available != "" {
		hint = "available: " + available
	}
	return fail(RefNotFound, fmt.Sprintf("there is no %s %s", wanted.kind, printable(name, 100)), hint)
}

// defaultBranch returns the ref that HEAD points to, or "" if that has no commits.
func (a *advertisement) defaultBranch() string {
	if a.head != "" {
		if _, ok := a.refs[a.head]; ok {
			return a.head
		}
		return ""
	}
	// An old server advertises the commit of HEAD but not its branch. Use a branch at the same commit.
	id, ok := a.refs["HEAD"]
	if !ok {
		return ""
	}
	var candidates []string
	for name, target := range a.refs {
		if target == id && strings.HasPrefix(name, branchRefs.prefix) {
			candidates = append(candidates, name)
		}
	}
	for _, usual := range []string{"refs/heads/main", "refs/heads/master"} {
		if slices.Contains(candidates, usual) {
			return usual
		}
	}
	if len(candidates) == 0 {
		return "HEAD"
	}
	return slices.Min(candidates)
}

// suggestRefs lists some refs below prefix, starting with those that share the longest prefix with wanted.
func (a *advertisement) suggestRefs(prefix, wanted string) string {
	var names []string
	for name := range a.refs {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			names = append(names, rest)
		}
	}
	shared := func(name string) (n int) {
		for n < min(len(name), len(wanted)) && name[n]|0x20 == wanted[n]|0x20 {
			n++
		}
		return n
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(shared(b)-shared(a), strings.Compare(a, b)) })
	return abbreviateList(names)
}

// abbreviateList formats the first five names and counts the rest.
func abbreviateList(names []string) string {
	var shown []string
	for _, name := range names[:min(len(names), 5)] {
		shown = append(shown, printable(name, 60))
	}
	text := strings.Join(shown, ", ")
	if more := len(names) - len(shown); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

func shortRef(name string) string {
	for _, prefix := range []string{branchRefs.prefix, tagRefs.prefix, "refs/"} {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			return rest
		}
	}
	return name
}

// isValidRef reports whether name is a well-formed full ref name.
func isValidRef(name string) bool { return strings.HasPrefix(name, "refs/") && badRefName(name) == "" }

// isHexID reports whether s is a full SHA-1 object ID in lowercase.
func isHexID(s string) bool { return len(s) == 40 && strings.Trim(s, "0123456789abcdef") == "" }

func limitedRefs(ctx context.Context, r io.Reader) io.Reader {
	return limitReader(ctx, r, maxAdvertisement, "the list of refs", hintFewerRefs)
}

func limitedPack(ctx context.Context, r io.Reader, limit int64) io.Reader {
	return limitReader(ctx, r, limit, "the pack", hintTooLarge)
}

// limitReader returns a reader that fails with TooLarge after limit bytes, and with the error of ctx once that is done.
func limitReader(ctx context.Context, r io.Reader, limit int64, what, hint string) io.Reader {
	limited := &io.LimitedReader{R: r, N: limit + 1}
	return readerFunc(func(p []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		n, err := limited.Read(p)
		if limited.N == 0 {
			return 0, fail(TooLarge, what+" is larger than "+plain.Size(limit), hint)
		}
		return n, err
	})
}

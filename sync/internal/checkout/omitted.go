package checkout

import (
	"bytes"
	"cmp"
	"os"
	"path"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Rules of the entries that a checkout lacks.
const (
	ruleLFS       = manifest.RuleTree + "lfs"
	ruleName      = manifest.RuleTree + "name"
	ruleSubmodule = manifest.RuleTree + "submodule"
	ruleTooLarge  = manifest.RuleTree + "too-large"
)

// omittedAround returns the omitted entries at, above or below a path. Submodules and oversized files
// are an error, and so are LFS files that could not be fetched. skip may be nil.
func (t *Tree) omittedAround(rel string, skip func(name string, isDir bool) bool) ([]manifest.Problem, error) {
	var out []manifest.Problem
	var unusable error
	for _, p := range t.omitted {
		isBelow := manifest.IsWithin(p.File, rel) && (skip == nil || !skip(p.File, false))
		_, isKeptLink := t.links[path.Dir(p.File)][path.Base(p.File)]
		if (!isBelow || isKeptLink) && !manifest.IsWithin(rel, p.File) {
			continue
		}
		t.recordAccess(p.File) // Config.Hash then has the entry fetched
		switch p.Rule {
		case ruleSubmodule, ruleLFS:
			unusable = cmp.Or[error](unusable, UnusableError{p.Rule, p.File + ": " + p.Message})
		case ruleTooLarge:
			tooLarge := t.fileTooLarge(p.File)
			unusable = cmp.Or(unusable, tooLarge)
		default:
			out = append(out, p)
		}
	}
	return out, unusable
}

var submodulePath = regexp.MustCompile(`(?m)^[ \t]*path[ \t]*=[ \t]*"?([^"\r\n]+)`)

// submodules lists the submodules of a work tree that are not checked out.
func (t *Tree) submodules() []manifest.Problem {
	data, _ := t.Read(".gitmodules") // without the file there are none
	var out []manifest.Problem
	for _, m := range submodulePath.FindAllSubmatch(data, -1) {
		dir, err := t.Resolve(strings.TrimSpace(string(m[1])))
		if err != nil || dir == "." {
			continue
		}
		if list, err := os.ReadDir(t.Abs(dir)); err == nil && len(list) == 0 {
			out = append(out, manifest.Problem{Rule: ruleSubmodule, File: dir,
				Message: "the submodule is not checked out; run `git submodule update --init --recursive`"})
		}
	}
	return out
}

// maxPointer is the size that every Git LFS pointer stays below.
const maxPointer = 1024

// checkPointer refuses a Git LFS pointer, given at least the first maxPointer bytes of a file.
func checkPointer(rel string, head []byte) error {
	if len(head) < maxPointer && bytes.HasPrefix(head, []byte("version https://git-lfs.github.com/spec/")) {
		return UnusableError{ruleLFS, rel + " is a Git LFS pointer whose object is missing; " +
			"run `git lfs pull` in a work tree, or see the source's notices in `gitopsctl status`"}
	}
	return nil
}

const (
	gitCryptRule   = "git-crypt"
	gitCryptAdvice = "is encrypted with git-crypt, which gitopsd cannot decrypt; encrypt it with SOPS instead"
)

func isGitCrypt(head []byte) bool { return bytes.HasPrefix(head, []byte("\x00GITCRYPT\x00")) }

func gitCryptError(rel string) error { return UnusableError{gitCryptRule, rel + " " + gitCryptAdvice} }

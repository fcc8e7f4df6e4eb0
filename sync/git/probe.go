package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
)

// Step is one check of Test.
type Step struct {
	Name   string // "url", "credentials", "server", "ref", "commit", "signature", "path"
	OK     bool
	Detail string // the result, or the problem and a hint
}

// Report is the result of Test: the steps in order, up to and including the first that failed.
type Report struct{ Steps []Step }

// Test checks a source step by step and reports which step fails. It starts from an empty repository, fetches exactly
// as [Store.Visit] does, and keeps nothing.
func (s *Store) Test(ctx context.Context, spec Spec) Report {
	holds.Delete(spec.pollKey()) // a user may try once during Retry-After
	return testSource(ctx, spec, s.limits, s.dir)
}

const testDirPattern = "gitopsd-source-test-*"

func testSource(ctx context.Context, spec Spec, limits Limits, tmp string) Report {
	var rep Report
	ok := func(name, detail string) { rep.Steps = append(rep.Steps, Step{name, true, detail}) }
	failed := func(name string, err error) Report {
		err = explain(ctx, "", Unreachable, err, spec.secrets())
		if own, ok := errors.AsType[*Error](err); ok {
			own.Op = "" // the step's name replaces it
		}
		rep.Steps = append(rep.Steps, Step{name, false, err.Error()})
		return rep
	}
	loc, err := spec.location()
	if err != nil {
		return failed("url", err)
	}
	ok("url", spec.Location())
	reconnect(spec)
	ctx, cancel := context.WithTimeout(ctx, limits.Time)
	defer cancel()
	r, err := openRemote(spec, loc, limits)
	if err != nil {
		if loc.scheme == schemeLocal {
			return failed("server", err)
		}
		return failed("credentials", err)
	}
	defer r.close()
	a, err := r.refs(ctx)
	switch {
	case errors.Is(err, AuthFailed):
		return failed("credentials", err)
	case err != nil:
		return failed("server", err)
	}
	ok("credentials", spec.Auth.String())
	server := fmt.Sprintf("lists %d refs", len(a.refs))
	if a.movedTo != "" {
		target := printable(redact(a.movedTo, spec.secrets()), 200)
		server += "; update the source's URL, because the repository moved to " + target
	}
	ok("server", server)
	tip, err := a.tip(spec)
	if err != nil {
		return failed("ref", err)
	}
	ok("ref", tip.Ref+" is at "+tip.Commit)

	dir, err := os.MkdirTemp(tmp, testDirPattern)
	if err != nil {
		return failed("commit", err)
	}
	defer os.RemoveAll(dir)
	store, err := Open(dir, limits)
	if err != nil {
		return failed("commit", err)
	}
	var c *Checkout
	err = store.Visit(ctx, spec.Name, spec, tip, func(visited *Checkout) error {
		c = visited
		return nil
	})
	switch {
	case errors.Is(err, Unsigned), errors.Is(err, UnknownSigner), errors.Is(err, BadSignature):
		ok("commit", "fetched")
		return failed("signature", err)
	case errors.Is(err, PathNotFound):
		ok("commit", "fetched")
		ok("signature", signatureDetail(spec, ""))
		return failed("path", err)
	case err != nil:
		return failed("commit", err)
	}
	ok("commit", fmt.Sprintf("fetched, %d unusable entries", len(c.Problems)))
	ok("signature", signatureDetail(spec, c.Signer))
	ok("path", cmp.Or(cleanSubPath(spec.Path), "the root of the repository"))
	return rep
}

func signatureDetail(spec Spec, signer string) string {
	switch {
	case spec.Verify.Mode == "" || spec.Verify.Mode == VerifyNone:
		return "not required"
	case signer == "":
		return "good"
	}
	return "good, by " + signer
}

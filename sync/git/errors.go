package git

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// Reason is the class of an Error. It is an error itself, so errors.Is(err, git.Unsigned) works. Its text is a stable,
// documented ID.
type Reason string

func (r Reason) Error() string { return string(r) }

// The reasons why an operation on a source fails.
const (
	// InvalidSource: the Spec is invalid; no request was sent.
	InvalidSource Reason = "source-invalid"
	// Unreachable: name lookup, connection, TLS or protocol failed; trying again may help.
	Unreachable Reason = "source-unreachable"
	// TimedOut: the deadline of the operation or of the caller ended it.
	TimedOut Reason = "source-timeout"
	// AuthFailed: the server did not accept the credentials, or requires some.
	AuthFailed Reason = "source-auth"
	// HostKeyUnknown: known_hosts has no key for the SSH server.
	HostKeyUnknown Reason = "source-hostkey-unknown"
	// HostKeyMismatch: the SSH server presents a key that differs from known_hosts.
	HostKeyMismatch Reason = "source-hostkey-mismatch"
	// RepositoryNotFound: the server (or the disk) has no repository there, or hides it.
	RepositoryNotFound Reason = "source-not-found"
	// EmptyRepository: there is no commit yet.
	EmptyRepository Reason = "source-empty"
	// RefNotFound: the branch, tag or commit does not exist.
	RefNotFound Reason = "source-ref-not-found"
	// PathNotFound: the commit has no such directory.
	PathNotFound Reason = "source-path-not-found"
	// Unsigned: a signature is required and there is none.
	Unsigned Reason = "commit-unsigned"
	// UnknownSigner: there is a good signature of a key that is not allowed.
	UnknownSigner Reason = "commit-unknown-signer"
	// BadSignature: there is a signature that does not match, or that cannot be verified.
	BadSignature Reason = "commit-bad-signature"
	// Hostile: an entry of the tree could write outside the checkout; the commit is refused.
	Hostile Reason = "commit-hostile"
	// Corrupt: objects are missing, damaged or malformed; the commit is refused.
	Corrupt Reason = "commit-corrupt"
	// TooLarge: a limit on bytes, entries or depth was exceeded; the commit is refused.
	TooLarge Reason = "commit-too-large"
	// StoreFailed: reading or writing the Store's directory failed.
	StoreFailed Reason = "source-store"
)

// Error is the error type of this package. Its text has the form "fetch shop@main: message. Hint".
type Error struct {
	Op     string // the operation, such as "fetch shop@main"
	Reason Reason
	Text   string // the problem: one sentence without a period
	WayOut string // a hint for the user: one sentence without a period; may be empty

	ctx error // context.Canceled or context.DeadlineExceeded, so that errors.Is finds them
}

func (e *Error) Error() string {
	var b strings.Builder
	if e.Op != "" {
		b.WriteString(e.Op)
		b.WriteString(": ")
	}
	b.WriteString(e.Text)
	if e.WayOut != "" {
		b.WriteString(". ")
		b.WriteString(strings.ToUpper(e.WayOut[:1]))
		b.WriteString(e.WayOut[1:])
	}
	return b.String()
}

// Is reports whether target is this error's Reason.
func (e *Error) Is(target error) bool {
	r, ok := target.(Reason)
	return ok && r == e.Reason
}

// IsTransient reports whether the server could not be reached or did not answer in time, which may end by itself.
func (e *Error) IsTransient() bool { return e.Reason == Unreachable || e.Reason == TimedOut }

func isTransient(err error) bool {
	own, ok := errors.AsType[*Error](err)
	return ok && own.IsTransient()
}

// Unwrap returns only the context's error, because the text of another cause may contain a credential.
func (e *Error) Unwrap() error { return e.ctx }

// Hints that several errors share.
const (
	hintDamaged   = "if it happens again, run git fsck on the repository"
	hintFsck      = "run git fsck on the repository"
	hintFewerRefs = "use a repository with fewer branches and tags"
	hintNotFound  = "check the URL and the credentials; many servers hide private repositories"
	hintTooLarge  = "remove large files from the repository, or raise gitopsd's --max-repo-size"
)

// Errors that several files return. They are never modified: explain copies an error before it adds the operation.
var (
	errNotGit   = fail(Unreachable, "the server's response does not use the Git protocol", "check the repository URL")
	errNoAnswer = fail(Unreachable, "the server closed the connection without an answer",
		"check that the Git server is running, and the URL's scheme and port")
	errTruncated   = fail(Unreachable, "the connection closed before the response was complete", "")
	errTooManyRefs = fail(TooLarge, fmt.Sprintf("the repository has more than %d refs", maxRefs), hintFewerRefs)
	errSHA256      = fail(InvalidSource, "the repository uses SHA-256 object names, which gitopsd does not support",
		"use a repository with SHA-1 object names, Git's default")
)

// isClassified reports whether err has a Reason or comes from a context, so that callers pass it on unchanged.
func isClassified(err error) bool {
	return errors.As(err, new(*Error)) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

func fail(r Reason, text, hint string) *Error {
	return &Error{Reason: r, Text: text, WayOut: hint}
}

// explain returns err as an *Error with an operation and without secrets. reason applies if err has none.
func explain(ctx context.Context, op string, reason Reason, err error, secrets []string) error {
	if err == nil {
		return nil
	}
	var own *Error
	out := &Error{Reason: reason, Text: err.Error()}
	if errors.As(err, &own) {
		*out = *own
	}
	if cause := ctxCause(ctx, err); cause != nil {
		out.ctx = cause
		mayResultFromCancellation := own == nil || slices.Contains([]Reason{Unreachable, StoreFailed, Corrupt}, own.Reason)
		if mayResultFromCancellation {
			out.Reason = TimedOut
			if errors.Is(cause, context.DeadlineExceeded) {
				out.Text = "timed out waiting for the repository"
				out.WayOut = "check the network, or raise gitopsd's --git-timeout"
			} else {
				out.Text = "canceled"
				out.WayOut = ""
			}
		}
	}
	if out.Op == "" {
		out.Op = op
	}
	out.Op = redact(out.Op, secrets)
	out.Text = redact(out.Text, secrets)
	out.WayOut = redact(out.WayOut, secrets)
	return out
}

func ctxCause(ctx context.Context, err error) error {
	for _, e := range []error{err, ctx.Err()} {
		if errors.Is(e, context.DeadlineExceeded) {
			return context.DeadlineExceeded
		}
		if errors.Is(e, context.Canceled) {
			return context.Canceled
		}
	}
	return nil
}

// redact replaces each secret in s. It skips very short secrets: replacing one letter everywhere would reveal it.
func redact(s string, secrets []string) string {
	for _, secret := range secrets {
		if len(secret) >= 4 {
			s = strings.ReplaceAll(s, secret, "[redacted]")
		}
	}
	return s
}

// layoutMarks are the invisible characters that break, reorder or hide the text around them.
var layoutMarks = &unicode.RangeTable{R16: []unicode.Range16{
	{Lo: 0x200b, Hi: 0x200f, Stride: 1},
	{Lo: 0x2028, Hi: 0x202e, Stride: 1},
	{Lo: 0x2066, Hi: 0x2069, Stride: 1},
	{Lo: 0xfeff, Hi: 0xfeff, Stride: 1},
}}

// printable makes untrusted text, such as a server's message or a file name, safe for a terminal or a log: one line
// without control characters, cut after max bytes.
func printable(s string, max int) string {
	clean := strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case unicode.IsControl(r), r == unicode.ReplacementChar, unicode.Is(layoutMarks, r):
			return '?'
		}
		return r
	}, strings.TrimSpace(s))
	if len(clean) > max {
		cut := max
		for cut > 0 && clean[cut]&0xc0 == 0x80 {
			cut--
		}
		clean = clean[:cut] + "…"
	}
	return clean
}

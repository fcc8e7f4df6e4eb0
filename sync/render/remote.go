package render

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RemoteKind is the type of a [Remote].
type RemoteKind string

// The kinds of remote input.
const (
	RemoteChart RemoteKind = "chart" // in an OCI registry or an HTTP repository
	RemoteGit   RemoteKind = "git"
	RemoteFile  RemoteKind = "file"
	// RemoteArtifact is a file that is unpacked if it is an archive. Name may replace the URL's extension, and
	// Version may be a checksum of another kind, such as md5:HEX.
	RemoteArtifact RemoteKind = "artifact"
	// RemoteGitArtifact is all of the directory Name in a Git repository.
	RemoteGitArtifact RemoteKind = "git-artifact"
)

// Remote names input from outside the repository.
type Remote struct {
	Kind    RemoteKind
	URL     string
	Name    string // of a chart in an HTTP repository
	Version string // a chart's version or range, or a Git ref
	// Digest pins the content: sha256:HEX, or a commit. Other content is an error.
	Digest string
	// Paths are those of a Git repository that are needed. If all of it is too large, only they and what they refer to
	// are kept.
	Paths  []string `json:"-"`
	Source string   // that needs it; set by [Input.Fetch]
	// Login returns the credentials for a host. It may be nil.
	Login func(host string) (user, password string) `json:"-"`
}

// Download is the content of a [Remote]. The paths of a chart are relative to its root, and a file has the path "".
type Download struct {
	Digest    string
	Files     map[string][]byte
	IsPartial bool // only what [Remote.Paths] need

	// Of the Files of an artifact.
	Executable map[string]bool
	Links      map[string]string
}

// Fetcher downloads remote input. It is called concurrently, and answers from a cache if the digest is known.
type Fetcher interface {
	Fetch(ctx context.Context, r Remote) (Download, error)
}

// Fetch downloads remote input. A rendering in which that failed is not cached.
func (in *Input) Fetch(ctx context.Context, r Remote) (Download, error) {
	if in.loader.opts.Fetcher == nil {
		return Download{}, errors.New("this command downloads nothing")
	}
	r.Source, _, _ = strings.Cut(in.Source(), "#") // a preview shares the downloads of its source
	r.Login = in.loader.opts.Values.Login
	got, err := in.loader.opts.Fetcher.Fetch(ctx, r)
	if err != nil {
		in.SkipCache()
	}
	return got, err
}

// SkipCache keeps the result out of the cache, after a failure that may pass.
func (in *Input) SkipCache() {
	in.rendering.isIncomplete = true
	in.rendering.addCondition(func(*Loader) bool { return false })
}

// Source returns the name of the source.
func (in *Input) Source() string { return in.loader.opts.Source }

// repositoryURL matches a Git URL of any protocol, with its host and its path.
var repositoryURL = regexp.MustCompile(`^(?:\w+://)?(?:[^@/]*@)?([^:/]*)(?::\d+/|[:/])/*(.*?)(?:\.git)?/*$`)

// IsOwnRepository reports whether a URL and a branch, which may be empty, name what is being rendered.
func (in *Input) IsOwnRepository(url, branch string) bool {
	o := &in.loader.opts
	identify := func(url string) string { return strings.ToLower(repositoryURL.ReplaceAllString(url, "$1/$2")) }
	return (branch == "" || o.Branch == "" || branch == o.Branch) &&
		slices.ContainsFunc(o.URLs, func(own string) bool { return identify(own) == identify(url) })
}

// Remembered returns the value that the cluster has for the stack's secret [manifest.RememberedName], or nil. The
// rendering is reused only while the cluster has that value, or the one that the rendering itself gave the secret.
func (in *Input) Remembered() ([]byte, error) {
	stack, r := in.rendering.Found.Name, in.rendering
	read := func(l *Loader) ([]byte, error) {
		if l.opts.Values.Remembered == nil {
			return nil, nil
		}
		return l.opts.Values.Remembered(stack)
	}
	data, err := read(in.loader)
	if err != nil {
		in.SkipCache()
		return nil, fmt.Errorf("read the stack's generated values: %w", err)
	}
	r.addCondition(func(l *Loader) bool {
		now, err := read(l)
		isOwn := r.Stack != nil && string(now) == string(r.Stack.SecretValues[manifest.RememberedName(stack)])
		return err == nil && (isOwn || string(now) == string(data))
	})
	return data, nil
}

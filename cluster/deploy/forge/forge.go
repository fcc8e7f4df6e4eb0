// Package forge is a client for the REST APIs of GitHub, GitLab, Gitea and Forgejo.
//
// A [Client] covers one repository. It follows pagination, revalidates responses with ETags, stops
// sending requests while it is rate limited, spaces its writes to GitHub, and renews the tokens of a GitHub App.
package forge

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The states of a pull request.
const (
	Open   = "open"
	Merged = "merged"
	Closed = "closed"
)

// The states of a commit status.
const (
	Pending = "pending"
	Success = "success"
	Failure = "failure"
)

// User is an account on the forge.
type User struct {
	ID   int64  `json:"id"`
	Name string `json:"login"`
}

// PullRequest is a pull request or a GitLab merge request.
type PullRequest struct {
	Number            int
	Title, URL, State string
	Author            User
	Base, Branch      string // target and source branch
	Head, MergeCommit string
	BaseCommit        string // a commit of Base from before the merge; GitLab omits it in lists
	Fork              bool   // pushing to it needs no write access to the repository
	Labels            []string
	Updated, MergedAt time.Time
}

// Comment is a comment on a pull request.
type Comment struct {
	ID     int64  `json:"id"`
	Author User   `json:"user"`
	Body   string `json:"body"`
}

// LabelEvent records that a label was added. Later events have greater IDs.
type LabelEvent struct {
	ID    int64
	Actor User
}

// Status is a commit status.
type Status struct {
	Commit, Name, State, Description, URL string
	ForkOf                                int // number of the pull request, if the commit is in a fork

	Pipeline Pipeline `json:",omitzero"` // that the status joins, if any
}

// Pipeline is a GitLab pipeline. The commit of a merged results pipeline is a temporary merge.
type Pipeline struct {
	ID       int64
	SHA, Ref string
}

// Proposal is a pull request to open.
type Proposal struct{ Base, Branch, Title, Body string }

// Client accesses one repository. It is safe for concurrent use.
type Client interface {
	// Token returns a current access token.
	Token(context.Context) (string, error)
	// Self returns the account name under which the client writes.
	Self(context.Context) (string, error)
	// CheckAccess returns an error that names a missing scope or permission. It changes nothing.
	CheckAccess(context.Context) error
	// CanWrite reports whether a user may push to the repository.
	CanWrite(context.Context, User) (bool, error)

	// ListOpen returns all open pull requests.
	ListOpen(context.Context) ([]PullRequest, error)
	// ListClosed returns one page of the most recently updated pull requests that may be merged.
	ListClosed(context.Context) ([]PullRequest, error)
	Get(ctx context.Context, number int) (PullRequest, error)
	Propose(context.Context, Proposal) (PullRequest, error)
	Close(ctx context.Context, number int) error
	// LastLabeled returns the latest addition of a label, or the zero event.
	LastLabeled(ctx context.Context, number int, label string) (LabelEvent, error)

	Comments(ctx context.Context, number int) ([]Comment, error)
	// PutComment edits a comment, or creates one if id is 0.
	PutComment(ctx context.Context, number int, id int64, body string) error
	SetStatus(context.Context, Status) error
}

// BranchDeleter is an optional interface of a [Client].
type BranchDeleter interface {
	// DeleteBranch deletes a branch. A missing branch is not an error.
	DeleteBranch(ctx context.Context, name string) error
}

// PushChecker is implemented by a [Client] whose credentials can pass CheckAccess and still be unable to push.
type PushChecker interface {
	// CheckPush returns an error that names the missing permission. It changes nothing.
	CheckPush(context.Context) error
}

// PipelineFinder is implemented by a [Client] whose commit statuses belong to pipelines.
type PipelineFinder interface {
	// HeadPipeline returns the pipeline that decides whether a pull request can be merged, or the zero pipeline if
	// none tests the head commit yet.
	HeadPipeline(ctx context.Context, number int, head string) (Pipeline, error)
}

var _ PipelineFinder = (*gitlab)(nil)

// OpenSource unseals the credentials of a source.
func OpenSource(sealed *sealedvalues.Store, s state.Source) (src admission.Source, err error) {
	src.Source = s
	if s.Auth != "" {
		err = sealed.OpenJSON(s.Auth, &src.Credentials)
	}
	return src, err
}

// Settings returns the forge settings of a source. They are zero if it has none.
func Settings(src admission.Source) (spec api.ForgeSpec) {
	_ = json.Unmarshal([]byte(src.Credentials.Forge), &spec) // empty, or written by ForgeSpec.Encode
	return spec
}

// New returns the client for a source. It does not use the network.
func New(src admission.Source) (Client, error) {
	spec := Settings(src)
	root, repository, err := Locate(src)
	if err != nil {
		return nil, err
	}
	t, err := newTransport(root, cmp.Or(spec.Token, src.Credentials.Token), src.Credentials.CA)
	if err != nil {
		return nil, err
	}
	t.renewal = renewalCommand(src.Name, spec)
	if spec.Kind == "github" {
		t.pacer = pacerFor(root)
	}
	hub := &github{transport: t, repo: "/repos/" + repository, branch: src.Branch}
	switch isApp := spec.AppID != "" || spec.AppKey != ""; {
	case isApp && spec.Kind != "github":
		return nil, errors.New("--github-app-id needs --forge github")
	case isApp:
		t.app, err = newApp(spec.AppID, spec.AppKey, hub.repo)
		return hub, err
	case t.token == "":
		return nil, errors.New("the forge needs a token; use --token-file or --forge-token-file")
	case spec.Kind == "github":
		return hub, nil
	case spec.Kind == "gitlab":
		return &gitlab{transport: t, project: "/projects/" + url.PathEscape(repository)}, nil
	}
	return &gitea{hub}, nil
}

func renewalCommand(source string, spec api.ForgeSpec) string {
	flag := "--token-file"
	if spec.AppID != "" {
		flag = "--github-app-key-file"
	} else if spec.Token != "" {
		flag = "--forge-token-file"
	}
	return fmt.Sprintf("gitopsctl source set %s %s FILE", cmp.Or(source, "NAME"), flag)
}

var apiPaths = map[string]string{"github": "/api/v3", "gitlab": "/api/v4", "gitea": "/api/v1", "forgejo": "/api/v1"}

// sshAliases maps the hosts that serve SSH on port 443 to their forges.
var sshAliases = map[string]string{"ssh.github.com": "github.com", "altssh.gitlab.com": "gitlab.com"}

// Locate returns the root of the REST API and the path of the repository, such as acme/apps.
func Locate(src admission.Source) (root, repository string, err error) {
	spec, address := Settings(src), src.URL
	apiPath, ok := apiPaths[spec.Kind]
	if !ok {
		return "", "", fmt.Errorf("unknown forge %q; use --forge github, gitlab, gitea or forgejo", spec.Kind)
	}
	if !strings.Contains(address, "://") {
		address = "ssh://" + strings.Replace(address, ":", "/", 1)
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || !strings.Contains(strings.Trim(u.Path, "/"), "/") {
		return "", "", errors.New("a forge needs an https or ssh URL that ends in OWNER/REPOSITORY")
	}
	if u.Scheme == "ssh" {
		u.Scheme, u.Host = "https", strings.TrimSuffix(u.Host, ":"+u.Port())
		u.Host = cmp.Or(sshAliases[u.Host], u.Host)
	}
	root, repository = u.Scheme+"://"+u.Host, strings.TrimSuffix(strings.Trim(u.Path, "/"), ".git")
	for spec.Kind != "gitlab" && strings.Count(repository, "/") > 1 { // installed below a path
		prefix, rest, _ := strings.Cut(repository, "/")
		root, repository = root+"/"+prefix, rest
	}
	root += apiPath
	if u.Host == "github.com" || strings.HasSuffix(u.Host, ".ghe.com") {
		root = "https://api." + u.Host
	}
	root = strings.TrimSuffix(cmp.Or(spec.API, root), "/")
	if u, err = url.Parse(root); err != nil || u.User != nil || (u.Scheme != "https" && u.Scheme != "http") {
		return "", "", errors.New("the forge's API needs an https URL without credentials; set --forge-api")
	}
	if !isPrivate(u) && !src.PlainHTTP {
		return "", "", errors.New("the forge's API needs an https URL; set --forge-api, or --plain-http if you " +
			"trust the network")
	}
	prefix := strings.Trim(strings.TrimSuffix(u.Path, apiPath), "/")
	if spec.Kind == "gitlab" {
		repository = strings.TrimPrefix(repository, prefix+"/")
	}
	return root, repository, nil
}

// isPrivate reports whether a token can be sent to a URL without exposing it to the network.
func isPrivate(u *url.URL) bool {
	isLoopback := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	return u.Scheme == "https" || (u.Scheme == "http" && isLoopback)
}

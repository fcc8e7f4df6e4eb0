package git

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/packfile"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"
)

// Reasons why a push fails.
const (
	// BranchMoved means that the branch is not at the parent of the new commit.
	BranchMoved Reason = "push-moved"
	// PushRejected means that the server refused the commit, for example on a protected branch.
	PushRejected Reason = "push-rejected"
)

// NewCommit is a commit to create and push.
type NewCommit struct {
	Parent     string
	Branch     string            // is at Parent, or does not exist yet
	Files      map[string][]byte // new content of existing regular files
	Author     string            // "Name <address>"
	Message    string
	When       time.Time
	SigningKey string // optional unencrypted SSH private key
	Verify     bool   // refuse the commit unless Spec.Verify accepts it
}

// CheckSigningKey returns an error unless key can sign commits.
func CheckSigningKey(key string) error {
	_, err := parseSigningKey(key)
	return err
}

func parseSigningKey(key string) (ssh.Signer, error) {
	signer, err := ssh.ParsePrivateKey([]byte(key))
	if err != nil {
		return nil, fail(InvalidSource, "cannot parse the signing key", "use an SSH private key without a passphrase")
	}
	return signer, nil
}

// Push creates a commit and fast-forwards or creates its branch. It never overwrites a commit. It may
// discard fetched history like [Store.VisitMerge].
func (s *Store) Push(ctx context.Context, spec Spec, c NewCommit) error {
	if why := badRefName(c.Branch); why != "" {
		return fail(InvalidSource, fmt.Sprintf("branch name %q %s", printable(c.Branch, 100), why), "")
	}
	return s.withCommits(ctx, "push", spec, []string{c.Parent}, func(ctx context.Context, r *repository) error {
		e := newTreeEditor(r.objects, s.limits)
		id, err := e.commit(c)
		if err == nil && c.Verify {
			err = e.verify(spec, id)
		}
		if err != nil {
			return err
		}
		rem, err := openRemote(spec, r.origin.loc, s.limits)
		if err != nil {
			return err
		}
		defer rem.close()
		server, ok := rem.(*smartRemote)
		if !ok {
			return fail(InvalidSource, "cannot push to a local directory", "use an https or ssh URL")
		}
		var pack bytes.Buffer
		ids := slices.Collect(maps.Keys(e.created.Objects))
		const withoutDeltas = 0
		if _, err := packfile.NewEncoder(&pack, e.created, false).Encode(ids, withoutDeltas); err != nil {
			return err
		}
		return server.push(ctx, c.Branch, plumbing.NewHash(c.Parent), id, &pack)
	})
}

func (e *treeEditor) commit(c NewCommit) (id plumbing.Hash, err error) {
	parent, err := readCommit(e.objects, plumbing.NewHash(c.Parent))
	if err != nil {
		return id, err
	}
	files := map[string]leaf{}
	for name, data := range c.Files {
		old, err := e.find(parent.tree, name)
		if err != nil {
			return id, err
		}
		if !old.isRegular() {
			return id, fail(PathNotFound, printable(name, 200)+" is not a regular file of the commit",
				"move it out of the symbolic link or submodule")
		}
		files[name] = leaf{old.mode, e.create(plumbing.BlobObject, data)}
	}
	tree, err := e.apply(parent.tree, files)
	if err != nil {
		return id, err
	}
	return e.commitTree(c, tree, plumbing.NewHash(c.Parent))
}

// commitTree creates a commit of tree with the author, date, message and signing key of c.
func (e *treeEditor) commitTree(c NewCommit, tree plumbing.Hash, parents ...plumbing.Hash) (plumbing.Hash, error) {
	author := object.Signature{When: c.When.UTC()}
	author.Decode([]byte(c.Author))
	created := &object.Commit{
		TreeHash:     tree,
		ParentHashes: parents,
		Author:       author,
		Committer:    author,
		Message:      strings.TrimSpace(c.Message) + "\n",
	}
	if c.SigningKey != "" {
		if err := signCommit(created, c.SigningKey); err != nil {
			return plumbing.ZeroHash, err
		}
	}
	var encoded plumbing.MemoryObject
	if err := created.Encode(&encoded); err != nil {
		return plumbing.ZeroHash, err
	}
	return e.created.SetEncodedObject(&encoded)
}

func signCommit(c *object.Commit, key string) error {
	signer, err := parseSigningKey(key)
	if err != nil {
		return err
	}
	var payload plumbing.MemoryObject
	if err := c.EncodeWithoutSignature(&payload); err != nil {
		return err
	}
	signature, err := sshsig.Sign(bytes.NewReader(contentOf(&payload)), signer, sshsig.HashSHA512, sshNamespace)
	if err != nil {
		return err
	}
	c.PGPSignature = strings.TrimSpace(string(sshsig.Armor(signature))) // the header is gpgsig for every kind of key
	return nil
}

func (e *treeEditor) verify(spec Spec, id plumbing.Hash) error {
	c, err := parseCommit(contentOf(e.created.Objects[id]))
	if err != nil {
		return err
	}
	if _, err := verifyTip(e.objects, spec, Tip{Commit: id.String(), Object: id.String()}, c); err != nil {
		return fail(Unsigned, "the source would reject the commit's signature",
			"set --commit-key-file to the key of an allowed SSH signer")
	}
	return nil
}

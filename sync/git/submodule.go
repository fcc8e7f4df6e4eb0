package git

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
)

// The objects of a submodule are stored with those of its source. The commit ID in the source's tree
// determines them, so the source's signature covers them too.

const (
	gitmodules = ".gitmodules"
	// submoduleMark is an empty directory in each submodule that is checked out. No commit can have one.
	submoduleMark = "/.git"
	// maxSearchedRefs bounds the branches that are fetched from a server that serves no commit by ID.
	maxSearchedRefs = 20
)

// listSubmodule lists the files of a submodule whose commit has been fetched.
func (t *treeLister) listSubmodule(id plumbing.Hash, dir string, depth int) error {
	commit, err := readCommit(t.objects, id)
	if err != nil {
		t.out.addProblem(dir, ProblemSubmodule, "the submodule is fetched only when a stack uses its files; to deploy "+
			"a stack in it, list it in gitops.yaml or add that repository as a source of its own")
		return t.add(entry{Path: dir, Mode: modeSubmodule, ID: id.String(), Absent: true})
	}
	if err := t.listDir(commit.tree, dir, depth+1); err != nil {
		return err
	}
	return t.add(entry{Path: dir + submoduleMark, Mode: modeDir, ID: id.String()})
}

// origin is a repository with the credentials that may be sent to it.
type origin struct {
	spec Spec
	loc  location
}

// originOf returns the repository of a submodule's directory, or the source's for ".".
func (c *Checkout) originOf(dir string) (origin, error) {
	if dir == "." {
		loc, err := parseURL(c.spec.URL)
		return origin{*c.spec, loc}, err
	}
	parentDir := c.repositoryOf(dir)
	parent, err := c.originOf(parentDir)
	if err != nil {
		return origin{}, err
	}
	sections := c.readConfig(path.Join(parentDir, gitmodules))
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		if keys := sections[name]; path.Join(parentDir, keys["path"]) == dir {
			return parent.submodule(keys["url"])
		}
	}
	return origin{}, fail(InvalidSource, "it has no entry in .gitmodules", "add it with git submodule add")
}

// submodule resolves a URL from the repository's .gitmodules.
func (o origin) submodule(url string) (origin, error) {
	if strings.HasPrefix(url, "./") || strings.HasPrefix(url, "../") {
		sibling := o.loc
		sibling.path = path.Join(sibling.path, url)
		url = sibling.String()
	}
	loc, err := parseURL(url)
	if err != nil {
		return origin{}, err
	}
	isSibling := o.loc.scheme == schemeLocal && strings.HasPrefix(loc.path, path.Dir(o.loc.path)+"/")
	if loc.scheme == schemeLocal && !isSibling {
		return origin{}, fail(InvalidSource, "its URL is a local path outside the directory that holds the source",
			"use an https or ssh URL")
	}
	// A source has either a token or a key, so its own forge is reached by the source's protocol.
	isOtherProtocol := (loc.scheme == schemeSSH) != (o.loc.scheme == schemeSSH)
	if isOtherProtocol && strings.EqualFold(loc.host, o.loc.host) {
		repository := strings.TrimPrefix(loc.path, "/")
		loc = o.loc
		loc.path = repository
		if !loc.scp {
			loc.path = "/" + repository
		}
	}
	return o.at(loc)
}

// at returns the origin for a location that the repository names. Credentials stay on their server.
func (o origin) at(loc location) (origin, error) {
	auth := o.spec.Auth
	switch {
	case loc.isSameServer(o.loc):
		loc.user = o.loc.user
		loc.password = o.loc.password
	case loc.scheme == schemeSSH:
		return origin{}, fail(AuthFailed, "the source's credentials are not used for "+printable(loc.host, 100),
			"use a public https URL, or mirror the repository on the source's server")
	case loc.scheme == schemeHTTP && o.loc.scheme != schemeHTTP:
		return origin{}, fail(InvalidSource, "its URL uses plain http", "use https")
	default:
		auth = Auth{CA: auth.CA}
	}
	return origin{Spec{URL: loc.String(), PlainHTTP: o.spec.PlainHTTP, Auth: auth}, loc}, nil
}

var defaultPorts = map[scheme]string{schemeHTTPS: "443", schemeHTTP: "80", schemeSSH: "22"}

func (l location) isSameServer(other location) bool {
	isSamePort := cmp.Or(l.port, defaultPorts[l.scheme]) == cmp.Or(other.port, defaultPorts[other.scheme])
	return l.scheme == other.scheme && strings.EqualFold(l.host, other.host) && isSamePort
}

func (c *Checkout) fetchSubmodule(ctx context.Context, repo *repository, e *entry) error {
	if c.demand.submodules++; c.demand.submodules > maxSubmodules {
		return fail(TooLarge, "the stacks use more than 100 submodules", "split the source")
	}
	from, err := c.originOf(e.Path)
	if err != nil {
		return err
	}
	refs, err := lsRemote(ctx, from.spec, from.loc, c.store.limits)
	if errors.Is(err, AuthFailed) && from.spec.Auth != c.spec.Auth {
		return fail(AuthFailed, printable(from.loc.host, 100)+" requires credentials, and the source's are sent "+
			"only to its own server", "make the repository public, or mirror it there")
	} else if err != nil {
		return err
	}
	wants := []string{e.ID} // then whole branches, for a server that serves only those
	for _, ref := range append([]string{refs.head}, slices.Sorted(maps.Keys(refs.refs))...) {
		if id := refs.refs[ref]; id != "" && len(wants) <= maxSearchedRefs && !slices.Contains(wants, id) {
			wants = append(wants, id)
		}
	}
	for i, want := range wants {
		req := fetchRequest{want: want, depth: 1}
		if i > 0 {
			req.depth = fullDepth
		}
		_, err := repo.fetchPack(ctx, from, req)
		if repo.has(e.ID) {
			return nil
		}
		if (err != nil && i > 0) || errors.Is(err, TooLarge) {
			return err
		}
		if refs.servesAnyCommit && err != nil {
			return err
		}
	}
	return fail(RefNotFound, printable(from.loc.String(), 200)+" has no commit "+e.ID, "push it")
}

var configLine = regexp.MustCompile(`^\s*(?:\[(.+)\]|([A-Za-z]+)\s*=\s*(?:"([^"]*)"|([^#;]*)))`)

// readConfig returns the keys of a Git configuration file by section. A missing file is empty.
func (c *Checkout) readConfig(name string) map[string]map[string]string {
	sections := map[string]map[string]string{}
	keys := map[string]string{}
	for line := range strings.Lines(string(c.readStart(name, 1<<20))) {
		switch m := configLine.FindStringSubmatch(line); {
		case m == nil:
		case m[1] != "":
			keys = map[string]string{}
			sections[m[1]] = keys
		default:
			keys[strings.ToLower(m[2])] = m[3] + strings.TrimSpace(m[4])
		}
	}
	return sections
}

// readStart returns the first bytes of a file of the work tree, or nil.
func (c *Checkout) readStart(name string, limit int64) []byte {
	f, err := os.OpenInRoot(c.Dir, name)
	if err != nil {
		return nil
	}
	defer f.Close()
	data, _ := io.ReadAll(io.LimitReader(f, limit))
	return data
}

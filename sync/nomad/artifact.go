package nomad

import (
	"cmp"
	"io/fs"
	"net/url"
	"path"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/fields"
)

// This file converts artifacts, whose addresses have the syntax of HashiCorp's go-getter.

var (
	// hostedRepository matches the short form of a repository, with its directory.
	hostedRepository = regexp.MustCompile(`^((?:github\.com|gitlab\.com)/[^/?]+/[^/?]+?)(?:\.git)?(?:/+([^?]*))?(\?.*)?$`)
	checksumByLength = map[int]string{32: "md5:", 40: "sha1:", 64: "sha256:", 128: "sha512:"}
)

func (t *task) readArtifact(n *fields.Node) {
	a := extension.Artifact{
		Target: t.inTask(n.Get("destination"), "local"), InDirectory: n.Get("mode").OneOf("any", "dir", "file") != "file", MayPin: true,
	}
	before := t.stack.Errors
	source, isGit := strings.CutPrefix(t.constant(n.Get("source")), "git::")
	if hostedRepository.MatchString(source) {
		source, isGit = hostedRepository.ReplaceAllString(source, "https://$1.git//$2$3"), true
	}
	u, err := url.Parse(source)
	if err != nil {
		u = &url.URL{Opaque: source} // it is refused below
	}
	query := u.Query()
	option := func(key string) string { // go-getter takes its options from the query, to which Nomad adds the block
		value := cmp.Or(t.constant(n.Get("options").Get(key)), query.Get(key))
		if query.Has(key) {
			query.Del(key)
			u.RawQuery = query.Encode()
		}
		return value
	}
	if a.Checksum = strings.ToLower(option("checksum")); !strings.Contains(a.Checksum, ":") {
		a.Checksum = checksumByLength[len(a.Checksum)] + a.Checksum
	}
	a.Archive, a.FileName = option("archive"), option("filename")
	if a.FileName != "" && (!fs.ValidPath(a.FileName) || a.FileName == ".") {
		n.Refuse("has the filename %.200q; use a name inside the destination", a.FileName)
	}
	if file, dir, hasDir := strings.Cut(u.Path, "//"); hasDir {
		u.Path, u.RawPath, a.Directory = file, "", path.Clean("./"+dir)
	}
	a.IsGit = isGit
	if isGit {
		option("depth") // only one commit is read
		a.Ref = option("ref")
	}
	a.URL = u.String()
	if t.stack.Errors > before {
		return
	}
	mounts := t.stack.Resources.MountArtifact(a, n.Pos())
	if !a.InDirectory && len(mounts) == 1 && !mounts[0].Dir { // an archive of one file
		mounts[0].Target = a.Target
	}
	for _, m := range mounts {
		t.mount(m, m.Target, n)
	}
}

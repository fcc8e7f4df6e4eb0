package git

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/object"

	"github.com/gitopsd/gitopsd/sync/plain"
)

const (
	maxCommit = 4 << 20  // bytes of a commit or tag object
	maxTree   = 32 << 20 // bytes of one tree object
)

// commit is a decoded commit object.
type commit struct {
	tree       plumbing.Hash
	parents    []plumbing.Hash
	author     string
	when       time.Time
	subject    string
	signatures []string // one for each gpgsig header, armored
	payload    []byte   // the signed bytes: the object without its signature headers
}

// emptyTree is the ID of a tree without entries. Git recognizes it even if it is not stored.
var emptyTree = plumbing.NewHash("4b825dc642cb6eb9a060e54bf8d69288fbee4904")

// readObject reads a whole object of the wanted kind.
func readObject(objects *objectStore, kind plumbing.ObjectType, id plumbing.Hash, max int64) ([]byte, error) {
	if kind == plumbing.TreeObject && id == emptyTree {
		return nil, nil
	}
	o, err := objects.get(kind, id)
	if err != nil {
		return nil, objectError(id, err)
	}
	if o.size > max {
		return nil, fail(TooLarge, fmt.Sprintf("the %s %s is larger than %s", kind, id, plain.Size(max)), "")
	}
	r, err := o.open()
	if err != nil {
		return nil, objectError(id, err)
	}
	defer r.Close()
	raw, err := io.ReadAll(io.LimitReader(r, max+1))
	if err != nil {
		return nil, objectError(id, err)
	}
	if int64(len(raw)) != o.size {
		return nil, fail(Corrupt, "object "+id.String()+" does not match its declared size", hintFsck)
	}
	return raw, nil
}

func openBlob(objects *objectStore, id plumbing.Hash) (r io.ReadCloser, err error) {
	o, err := objects.get(plumbing.BlobObject, id)
	if err == nil {
		r, err = o.open()
	}
	if err != nil {
		return nil, objectError(id, err)
	}
	return r, nil
}

func readCommit(objects *objectStore, id plumbing.Hash) (*commit, error) {
	raw, err := readObject(objects, plumbing.CommitObject, id, maxCommit)
	if err != nil {
		return nil, err
	}
	c, err := parseCommit(raw)
	if err != nil {
		return nil, fail(Corrupt, "commit "+id.String()+" "+err.Error(), hintFsck)
	}
	return c, nil
}

// parseCommit decodes a commit object. Its errors complete a sentence about the commit.
func parseCommit(raw []byte) (*commit, error) {
	header, message, _ := bytes.Cut(raw, []byte("\n\n"))
	if bytes.IndexByte(header, 0) >= 0 {
		return nil, errors.New("has a NUL byte in its headers")
	}
	if err := checkHeaders(header, commitHeaders, "tree", "parent", "author", "committer"); err != nil {
		return nil, err
	}
	// go-git gets only the required headers, because it needs quadratic time for a header with many lines.
	var decoded object.Commit
	if err := decoded.Decode(newObject(plumbing.CommitObject, commitHeaders.Find(header))); err != nil {
		return nil, errors.New("is malformed")
	}
	subject, _, _ := strings.Cut(strings.TrimLeft(string(message), "\n"), "\n")
	c := &commit{
		tree:    decoded.TreeHash,
		parents: decoded.ParentHashes,
		author:  printable(decoded.Author.String(), 200),
		when:    dateOf(decoded.Committer),
		subject: printable(subject, 200),
	}
	c.payload, c.signatures = splitSignatures(raw)
	return c, nil
}

// signatureHeader matches a signature with its continuation lines and the line break before it.
var signatureHeader = regexp.MustCompile(`\ngpgsig(?:-sha256)? .*(?:\n .*)*`)

// splitSignatures returns the exact bytes of a commit without its signature headers, and the signatures for SHA-1.
func splitSignatures(raw []byte) (payload []byte, signatures []string) {
	header, _, _ := bytes.Cut(raw, []byte("\n\n"))
	payload = signatureHeader.ReplaceAllFunc(header, func(match []byte) []byte {
		if value, ok := strings.CutPrefix(string(match), "\ngpgsig "); ok {
			signatures = append(signatures, strings.ReplaceAll(value, "\n ", "\n")+"\n")
		}
		return nil
	})
	return append(payload, raw[len(header):]...), signatures
}

// The headers with which commits and tags must begin.
var (
	commitHeaders = regexp.MustCompile(`^tree [0-9a-f]{40}\n(parent [0-9a-f]{40}\n)*author .*\ncommitter .*`)
	tagHeaders    = regexp.MustCompile(`^object [0-9a-f]{40}\ntype .*\ntag .*`)
)

// checkHeaders checks that header begins as required and has none of the keys after that. go-git ignores a repeated or
// misplaced header, but another program might use it, and so read a signed object differently.
func checkHeaders(header []byte, required *regexp.Regexp, keys ...string) error {
	start := required.Find(header)
	if start == nil {
		return errors.New("has a missing, malformed or misplaced header")
	}
	for line := range strings.SplitSeq(string(header[len(start):]), "\n") {
		if key, _, _ := strings.Cut(line, " "); slices.Contains(keys, key) {
			return fmt.Errorf("has a repeated or misplaced %q header", key)
		}
	}
	return nil
}

// dateOf returns the date of a committer or tagger. It is zero if the date is invalid, as some old tools wrote it.
func dateOf(identity object.Signature) time.Time {
	if seconds := identity.When.Unix(); seconds < 0 || seconds > 1<<40 {
		return time.Time{}
	}
	return identity.When.UTC()
}

func newObject(kind plumbing.ObjectType, content []byte) *plumbing.MemoryObject {
	o := &plumbing.MemoryObject{}
	o.SetType(kind)
	_, _ = o.Write(content) // memory cannot fail
	return o
}

// contentOf returns the content of an object that is in memory.
func contentOf(o plumbing.EncodedObject) []byte {
	r, _ := o.Reader()
	content, _ := io.ReadAll(r)
	return content
}

// tag is a decoded annotated tag.
type tag struct {
	target     plumbing.Hash
	targetType plumbing.ObjectType
	name       string
	when       time.Time
	signatures []string // armored
	payload    []byte   // the signed bytes: everything before the first signature
}

var armorStart = regexp.MustCompile(`(?m)^-----BEGIN (PGP SIGNATURE|PGP MESSAGE|SSH SIGNATURE|SIGNED MESSAGE)-----`)

func readTag(objects *objectStore, id plumbing.Hash) (*tag, error) {
	raw, err := readObject(objects, plumbing.TagObject, id, maxCommit)
	if err != nil {
		return nil, err
	}
	t, err := parseTag(raw)
	if err != nil {
		return nil, fail(Corrupt, "tag object "+id.String()+" "+err.Error(), hintFsck)
	}
	return t, nil
}

// parseTag decodes a tag object. Its errors complete a sentence about the tag.
func parseTag(raw []byte) (*tag, error) {
	header, body, _ := bytes.Cut(raw, []byte("\n\n"))
	if err := checkHeaders(header, tagHeaders, "object", "type", "tag"); err != nil {
		return nil, err
	}
	var decoded object.Tag
	if err := decoded.Decode(newObject(plumbing.TagObject, raw)); err != nil {
		return nil, errors.New("is malformed")
	}
	t := &tag{target: decoded.Target, targetType: decoded.TargetType, name: decoded.Name, when: dateOf(decoded.Tagger)}
	// Signatures end the message. go-git finds only the last one, but a tag with several must be refused.
	for _, match := range slices.Backward(armorStart.FindAllIndex(body, -1)) {
		signature := body[match[0]:]
		t.signatures = append(t.signatures, string(signature))
		body = body[:match[0]]
		raw = raw[:len(raw)-len(signature)]
	}
	slices.Reverse(t.signatures)
	t.payload = raw
	return t, nil
}

// treeEntry is one entry of a tree object.
type treeEntry struct {
	mode string
	name string
	id   plumbing.Hash
}

func readTree(objects *objectStore, id plumbing.Hash) ([]treeEntry, error) {
	raw, err := readObject(objects, plumbing.TreeObject, id, maxTree)
	if err != nil {
		return nil, err
	}
	entries, err := parseTree(raw)
	if err != nil {
		return nil, fail(Corrupt, "tree "+id.String()+" "+err.Error(), hintFsck)
	}
	return entries, nil
}

// parseTree decodes a tree object. Like git fsck, it checks order and uniqueness, because programs disagree about a
// tree that lists a name twice.
func parseTree(raw []byte) ([]treeEntry, error) {
	var entries []treeEntry
	seen := map[string]bool{}
	last := ""
	for len(raw) > 0 {
		space := bytes.IndexByte(raw, ' ')
		if space < 5 || space > 6 {
			return nil, fmt.Errorf("has an entry with a malformed mode")
		}
		mode := string(raw[:space])
		if mode == "0"+modeDir { // zero-padded by some old libraries; Git accepts it
			mode = modeDir
		}
		nul := bytes.IndexByte(raw, 0)
		if nul < space || len(raw) < nul+21 {
			return nil, fmt.Errorf("ends in the middle of an entry")
		}
		e := treeEntry{mode: mode, name: string(raw[space+1 : nul])}
		copy(e.id[:], raw[nul+1:nul+21])
		raw = raw[nul+21:]
		if seen[e.name] {
			return nil, fmt.Errorf("lists the name %q twice", printable(e.name, 100))
		}
		seen[e.name] = true
		key := e.name
		if mode == modeDir {
			key += "/"
		}
		if key < last {
			return nil, fmt.Errorf("lists its names in the wrong order at %q", printable(e.name, 100))
		}
		last = key
		entries = append(entries, e)
	}
	return entries, nil
}

// The modes of tree entries. 100664 is what early versions of Git wrote for a file.
const (
	modeFile      = "100644"
	modeFileOld   = "100664"
	modeExec      = "100755"
	modeLink      = "120000"
	modeDir       = "40000"
	modeSubmodule = "160000"
)

type nameKind int

const (
	nameValid       nameKind = iota
	nameUnsupported          // a user may have intended it; it is a Problem
	nameUnsafe               // Git never creates it; the commit is rejected
)

// classifyName validates one component of a path, and returns why it is not valid.
func classifyName(s string) (nameKind, string) {
	switch {
	case s == "":
		return nameUnsafe, "is empty"
	case s == "." || s == "..":
		return nameUnsafe, "is . or .."
	case strings.ContainsAny(s, "/\x00"):
		return nameUnsafe, "contains a slash or a NUL byte"
	case isDotGit(s):
		return nameUnsafe, "is read as .git by some file systems"
	case len(s) > 255:
		return nameUnsupported, "is longer than 255 bytes"
	case !utf8.ValidString(s):
		return nameUnsupported, "is not valid UTF-8"
	case strings.ContainsRune(s, '\\'):
		return nameUnsupported, "contains a backslash"
	case strings.IndexFunc(s, unicode.IsControl) >= 0:
		return nameUnsupported, "contains a control character"
	}
	return nameValid, ""
}

var ignoredByHFS = &unicode.RangeTable{R16: []unicode.Range16{
	{Lo: 0x200c, Hi: 0x200f, Stride: 1},
	{Lo: 0x202a, Hi: 0x202e, Stride: 1},
	{Lo: 0x206a, Hi: 0x206f, Stride: 1},
	{Lo: 0xfeff, Hi: 0xfeff, Stride: 1},
}}

// isDotGit reports whether some file system treats s as ".git": in another case (FAT, APFS), with trailing dots or
// spaces, as the short name git~1 or with a stream suffix (NTFS), or with ignorable characters (HFS+).
func isDotGit(s string) bool {
	s = strings.ToLower(s)
	s, _, _ = strings.Cut(s, ":")
	s = strings.TrimRight(s, ". ")
	if s == "git~1" {
		return true
	}
	s = strings.Map(func(r rune) rune {
		if unicode.Is(ignoredByHFS, r) {
			return -1
		}
		return r
	}, s)
	return s == ".git"
}

// foldName maps names that differ only by case to the same string.
func foldName(s string) string {
	if strings.IndexFunc(s, func(r rune) bool { return r >= utf8.RuneSelf }) < 0 {
		return strings.ToUpper(s)
	}
	return strings.Map(func(r rune) rune {
		least := r
		for f := unicode.SimpleFold(r); f != r; f = unicode.SimpleFold(f) {
			least = min(least, f)
		}
		return least
	}, s)
}

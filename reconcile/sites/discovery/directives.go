package discovery

import (
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file parses the files of Caddy and nginx. It never fails: the hosts of a broken file are still requested, which
// shows the damage.

// The limits for the files of one proxy.
const (
	maxBlockDepth   = 32
	maxIncludeDepth = 5
	maxIncludedSize = 4 << 20 // bytes
)

// directive is a statement with the block that may follow it.
type directive struct {
	name     string // empty for a block without one
	args     []string
	block    []directive
	hasBlock bool
}

// arg returns an argument, or "".
func (d directive) arg(at int) string {
	if at >= len(d.args) {
		return ""
	}
	return d.args[at]
}

// findAll returns the directives with one of some names, at any depth.
func findAll(block []directive, names ...string) (found []directive) {
	for _, d := range block {
		if slices.Contains(names, d.name) {
			found = append(found, d)
		}
		found = append(found, findAll(d.block, names...)...)
	}
	return found
}

// findFirst returns the first of those, or the zero value.
func findFirst(block []directive, names ...string) directive {
	if found := findAll(block, names...); len(found) > 0 {
		return found[0]
	}
	return directive{}
}

// syntax is what differs between the two languages.
type syntax struct {
	terminator  string // of a directive
	quotes      string
	punctuation string // needs no space around it
	hasHeredocs bool
	// expand replaces the variables of a file. Most mounted files are pages, which are never parsed.
	expand func(string) string
}

func (s syntax) with(expand func(string) string) syntax {
	s.expand = expand
	return s
}

var (
	caddySyntax = syntax{terminator: "\n", quotes: "\"`", punctuation: "\n", hasHeredocs: true}
	nginxSyntax = syntax{terminator: ";", quotes: `"'`, punctuation: ";{}"}
)

func (s syntax) parse(text string) []directive {
	if s.expand != nil {
		text = s.expand(text)
	}
	t := tokenizer{syntax: s, rest: strings.ReplaceAll(plain.Text(text), "\r", "")}
	return t.readBlock(0)
}

type tokenizer struct {
	syntax
	rest string
}

func (t *tokenizer) readBlock(depth int) (block []directive) {
	var line []string
	endLine := func(d directive) {
		if len(line) > 0 {
			d.name = line[0]
			d.args = line[1:]
		}
		if len(line) > 0 || d.hasBlock {
			block = append(block, d)
		}
		line = nil
	}
	for t.rest != "" && depth <= maxBlockDepth {
		continuesAddresses := depth == 0 && len(line) > 0 && strings.HasSuffix(line[len(line)-1], ",")
		switch token, isQuoted := t.next(); {
		case isQuoted:
			line = append(line, token)
		case token == "", token == "\n" && continuesAddresses:
		case token == "{":
			endLine(directive{block: t.readBlock(depth + 1), hasBlock: true})
		case token == "}" && depth > 0:
			endLine(directive{})
			return block
		case token == "}", token == t.terminator:
			endLine(directive{})
		default:
			line = append(line, token)
		}
	}
	endLine(directive{})
	return block
}

// next consumes one token. It returns "" for a space or a comment.
func (t *tokenizer) next() (token string, isQuoted bool) {
	const spaces = " \t\n"
	switch first := t.rest[:1]; {
	case strings.Contains(t.punctuation, first):
		return t.take(1), false
	case strings.Contains(spaces, first):
		t.take(1)
	case strings.HasPrefix(t.rest, "\\\n"):
		t.take(2)
	case first == "#":
		t.take(strings.Index(t.rest, "\n"))
	case strings.Contains(t.quotes, first):
		return t.takeQuoted(), true
	case t.hasHeredocs && strings.HasPrefix(t.rest, "<<"):
		marker := t.take(strings.IndexAny(t.rest, spaces))[2:]
		token, t.rest, _ = strings.Cut(t.rest, marker)
		return token, true
	default:
		return t.take(strings.IndexAny(t.rest, spaces+t.punctuation)), false
	}
	return "", false
}

// take consumes some bytes, or all if the length is negative.
func (t *tokenizer) take(length int) string {
	if length < 0 {
		length = len(t.rest)
	}
	taken := t.rest[:length]
	t.rest = t.rest[length:]
	return taken
}

func (t *tokenizer) takeQuoted() string {
	quote := t.take(1)[0]
	for i := 0; i < len(t.rest); i++ {
		if t.rest[i] == quote {
			return t.take(i + 1)[:i]
		}
		if t.rest[i] == '\\' && quote != '`' {
			i++
		}
	}
	return t.take(-1)
}

// includer replaces the directives that include other ones.
type includer struct {
	syntax
	keyword    string
	texts      map[string]string // by path
	isIncluded map[string]bool   // by path
	size       int               // of all that was included
}

func newIncluder(s syntax, keyword string, texts map[string]string) *includer {
	return &includer{syntax: s, keyword: keyword, texts: texts, isIncluded: map[string]bool{}}
}

// resolve returns a block in which each such directive is replaced with what load returns for it.
func (in *includer) resolve(block []directive, depth int, load func(directive) []directive) (resolved []directive) {
	for _, d := range block {
		switch {
		case d.name != in.keyword:
			d.block = in.resolve(d.block, depth, load)
			resolved = append(resolved, d)
		case depth < maxIncludeDepth && in.size < maxIncludedSize:
			resolved = append(resolved, in.resolve(load(d), depth+1, load)...)
		}
	}
	return resolved
}

// loadFiles parses the files that a directive names. A relative pattern may start in any directory.
func (in *includer) loadFiles(d directive) (included []directive) {
	pattern := path.Clean(d.arg(0))
	length := strings.Count(pattern, "/") + 1
	in.size += len(in.texts) // searching has a cost too
	for _, name := range state.Keys(in.texts) {
		parts := strings.Split(name, "/")
		tail := strings.Join(parts[max(0, len(parts)-length):], "/")
		if isMatch, _ := path.Match(pattern, tail); isMatch { // an invalid pattern matches nothing
			in.isIncluded[name] = true
			in.size += len(in.texts[name])
			included = append(included, in.parse(in.texts[name])...)
		}
	}
	return included
}

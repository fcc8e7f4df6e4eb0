package variables

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// MaxExpanded limits the bytes that variables expand to. Without it, a few lines that refer to each other could
// exhaust memory.
const MaxExpanded = 4 << 20

// ErrTooLarge reports that variables expand to more than [MaxExpanded].
var ErrTooLarge = fmt.Errorf("variables expand to more than %d MiB; use fewer references or shorter values",
	MaxExpanded>>20)

// MaxNesting limits defaults within defaults, as in ${A:-${B:-x}}.
const MaxNesting = 32

var (
	errNesting = fmt.Errorf("variable references are nested more than %d levels deep; simplify the value", MaxNesting)
	// ErrSyntax reports an invalid reference. It does not quote the value, which is often a password with a $.
	ErrSyntax = errors.New("invalid variable reference; use ${NAME}, or $$ for a literal $")
)

// Substitute substitutes the variables of a text with the values from lookup, and records nothing.
func Substitute(s string, lookup func(string) (string, bool)) (string, error) {
	if !strings.Contains(s, "$") {
		return s, nil
	}
	x := expander{vars: New(nil), get: lookup, text: s}
	return x.expand(s)
}

// Trace substitutes the variables of a text, and calls observe with the result of each reference. observe may be
// nil. An invalid text gives "".
func Trace(text string, values map[string]string, observe func(name, value string)) string {
	x := expander{vars: New(values), text: text, observe: observe}
	out, _ := x.expand(text) // Set.Expand reports the error
	return out
}

// expander substitutes the variables of one value.
type expander struct {
	vars  *Set
	get   func(string) (string, bool) // instead of vars.Lookup
	pos   manifest.Pos
	text  string // the whole value
	depth int

	observe func(name, value string) // called for each reference; may be nil
}

func (x *expander) lookup(name string) (string, bool) {
	if x.get != nil {
		return x.get(name)
	}
	return x.vars.Lookup(name)
}

func nameLength(s string) int {
	for i := 0; i < len(s); i++ {
		c := s[i]
		letter := c == '_' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
		if !letter && (i == 0 || c < '0' || c > '9') {
			return i
		}
	}
	return len(s)
}

func (x *expander) expand(s string) (string, error) {
	if x.depth > MaxNesting {
		return "", errNesting
	}
	x.depth++
	defer func() { x.depth-- }()
	var b strings.Builder
	for {
		i := strings.IndexByte(s, '$')
		if i < 0 {
			b.WriteString(s)
			return b.String(), nil
		}
		b.WriteString(s[:i])
		s = s[i+1:]
		if b.Len() > MaxExpanded {
			return "", ErrTooLarge
		}
		switch {
		case strings.HasPrefix(s, "$"):
			b.WriteByte('$')
			s = s[1:]
		case strings.HasPrefix(s, "{"):
			end := closingBrace(s)
			if end < 0 {
				return "", ErrSyntax
			}
			out, err := x.expandBraced(s[1:end])
			if err != nil {
				return "", err
			}
			b.WriteString(x.notify(s[1:1+nameLength(s[1:])], out))
			s = s[end+1:]
		default:
			n := nameLength(s)
			if n == 0 {
				b.WriteByte('$') // $1 and $/ are not variables
				continue
			}
			b.WriteString(x.notify(s[:n], x.value(s[:n])))
			s = s[n:]
		}
	}
}

// closingBrace returns the index of the brace that closes the one at the start of s, or -1.
func closingBrace(s string) int {
	depth := 0
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '{':
			depth++
		case '}':
			if depth--; depth == 0 {
				return i
			}
		}
	}
	return -1
}

// notify passes the result of one reference to the observer and returns it.
func (x *expander) notify(name, value string) string {
	if x.observe != nil {
		x.observe(name, value)
	}
	return value
}

func (x *expander) value(name string) string {
	v, ok := x.lookup(name)
	if ok {
		return v
	}
	dir := x.shellDirectory(name)
	if dir == "" {
		Record(x.vars.Unset, name, Reference{Pos: x.pos})
	}
	return dir
}

// shellPath matches a path that starts with $PWD or $HOME, also as a default: ${PWD}/data or ${BASE:-$PWD}/data.
var shellPath = regexp.MustCompile(`^(?:\$\{\w+:?-)?(?:\$(PWD|HOME)|\$\{(PWD|HOME)\})\}?[/:]`)

// shellDirectory returns "." for $PWD and "~" for $HOME at the start of a path. An empty value would turn it into a path
// at the root of the host.
func (x *expander) shellDirectory(name string) string {
	if m := shellPath.FindStringSubmatch(x.text); len(m) < 3 || m[1]+m[2] != name {
		return ""
	}
	return map[string]string{"PWD": ".", "HOME": "~"}[name]
}

// expandBraced expands what is between ${ and }.
func (x *expander) expandBraced(s string) (string, error) {
	n := nameLength(s)
	if n == 0 {
		return "", ErrSyntax
	}
	name, rest := s[:n], s[n:]
	if rest == "" {
		return x.value(name), nil
	}
	v, ok := x.lookup(name)
	if strings.HasPrefix(rest, ":") {
		rest = rest[1:]
		ok = ok && v != ""
	}
	if rest == "" {
		return "", ErrSyntax
	}
	op, word := rest[0], rest[1:]
	switch op {
	case '-':
		if ok {
			return v, nil
		}
		x.vars.HasDefault[name] = true
		return x.expand(word)
	case '+':
		if ok {
			return x.expand(word)
		}
		return v, nil
	case '?':
		if ok {
			return v, nil
		}
		reason, err := x.expand(word)
		if err != nil {
			return "", err
		}
		Record(x.vars.Missing, name, Reference{Pos: x.pos, reason: reason})
		return "", nil
	}
	return "", ErrSyntax
}

// Package proxyrule parses the rules of Traefik and the labels of caddy-docker-proxy, for site checks and for their
// conversion to routes.
package proxyrule

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// MaxAlternatives limits the alternatives of one rule.
const MaxAlternatives = 100

// The errors of [Parse].
var (
	ErrSyntax  = errors.New("the rule cannot be parsed")
	ErrTooMany = errors.New("the rule has too many alternatives")
)

// Matcher is one condition of a rule, such as Host. A negation has no name, and a matcher whose arguments are no
// strings has none of those.
type Matcher struct {
	Name string
	Args []string
}

// Parse returns the alternatives of a Traefik rule, each with the matchers that must all hold. Like Traefik, it uses
// Go's syntax for expressions.
func Parse(rule string) ([][]Matcher, error) {
	tree, err := parser.ParseExpr(rule)
	if err != nil {
		return nil, ErrSyntax
	}
	return alternatives(tree)
}

func alternatives(tree ast.Expr) (all [][]Matcher, err error) {
	switch tree := ast.Unparen(tree).(type) {
	case *ast.CallExpr:
		return [][]Matcher{{matcherOf(tree)}}, nil
	case *ast.BinaryExpr:
		left, leftErr := alternatives(tree.X)
		right, rightErr := alternatives(tree.Y)
		switch {
		case leftErr != nil || rightErr != nil || len(left)*len(right) > MaxAlternatives:
			return nil, ErrTooMany
		case tree.Op == token.LOR:
			return append(left, right...), nil
		case tree.Op == token.LAND:
			for _, a := range left {
				for _, b := range right {
					all = append(all, slices.Concat(a, b))
				}
			}
			return all, nil
		}
	}
	return [][]Matcher{{{}}}, nil
}

func matcherOf(call *ast.CallExpr) Matcher {
	m := Matcher{Name: fmt.Sprint(call.Fun)}
	for _, arg := range call.Args {
		quoted, isLiteral := arg.(*ast.BasicLit)
		if !isLiteral {
			return Matcher{Name: m.Name}
		}
		text, _ := strconv.Unquote(quoted.Value) // callers reject an empty host or path
		m.Args = append(m.Args, text)
	}
	return m
}

var (
	caddyBlock     = regexp.MustCompile(`^caddy(_\d+)?$`)
	caddyUpstreams = regexp.MustCompile(`^(/\S*\s+|\*\s+)?\{\{\s*upstreams(?:\s+(https?|h2c))?(?:\s+(\d+|\$\S+?))?\s*\}\}$`)
)

// IsCaddyBlock reports whether a label has the addresses of a site block.
func IsCaddyBlock(key string) bool { return caddyBlock.MatchString(key) }

// CaddyUpstreams parses a reverse_proxy label that names its own container. Each part may be empty.
func CaddyUpstreams(value string) (matcher, scheme, port string, ok bool) {
	parts := caddyUpstreams.FindStringSubmatch(strings.TrimSpace(value))
	if parts == nil {
		return "", "", "", false
	}
	return strings.TrimSpace(parts[1]), parts[2], parts[3], true
}

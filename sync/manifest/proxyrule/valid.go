package proxyrule

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
)

// httpMatchers are those of Traefik 2 and 3.
var httpMatchers = strings.Fields(`clientip header headerregexp headers headersregexp host hostheader hostregexp method
	path pathprefix pathregexp query queryregexp`)

// IsValid reports whether the rule of an HTTP router has only known matchers and operators, and quoted arguments. It
// accepts the syntax of both Traefik 2 and 3.
func IsValid(rule string) bool {
	tree, err := parser.ParseExpr(rule)
	return err == nil && isCondition(tree)
}

func isCondition(tree ast.Expr) bool {
	switch tree := ast.Unparen(tree).(type) {
	case *ast.UnaryExpr:
		return tree.Op == token.NOT && isCondition(tree.X)
	case *ast.BinaryExpr:
		return (tree.Op == token.LAND || tree.Op == token.LOR) && isCondition(tree.X) && isCondition(tree.Y)
	case *ast.CallExpr:
		m := matcherOf(tree)
		return slices.Contains(httpMatchers, strings.ToLower(m.Name)) && len(m.Args) > 0 && m.Args[0] != ""
	}
	return false
}

package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2/ext/tryfunc"
	ctyyaml "github.com/zclconf/go-cty-yaml"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
	"github.com/zclconf/go-cty/cty/function/stdlib"
)

// isSealed reports whether a text has the placeholder of a sealed variable.
func isSealed(text string) bool { return strings.Contains(text, "[[sealed.") }

func holdsSealed(v cty.Value) (found bool) {
	_ = cty.Walk(v, func(_ cty.Path, v cty.Value) (bool, error) { // it returns no error
		found = found || v.IsKnown() && !v.IsNull() && v.Type() == cty.String && isSealed(v.AsString())
		return !found, nil
	})
	return found
}

// refuseSealed guards a function whose result would be wrong for a placeholder.
func refuseSealed(f function.Function) function.Function {
	return function.New(&function.Spec{
		Params: f.Params(), VarParam: f.VarParam(), Type: f.ReturnTypeForValues,
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			if slices.ContainsFunc(args, holdsSealed) {
				return cty.NilVal, errors.New("it cannot change a sealed value; store the result instead, or use a template")
			}
			return f.Call(args)
		},
	})
}

func textFunction(f func(string) (string, error)) function.Function {
	return function.New(&function.Spec{
		Params: []function.Parameter{{Name: "text", Type: cty.String}}, Type: function.StaticReturnType(cty.String),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			out, err := f(args[0].AsString())
			return cty.StringVal(out), err
		},
	})
}

func (e evaluator) readFile(name string) (string, error) {
	var info pathInfo
	if err := e.parent.out.Encode(response{Path: cmp.Or(name, ".")}); err != nil {
		return "", err
	}
	if err := e.parent.in.Decode(&info); err != nil {
		return "", err
	}
	if info.Error != "" {
		return "", errors.New(info.Error)
	}
	return string(info.Data), nil
}

// functions returns those of Nomad's functions whose result depends only on their arguments and the repository.
func (e evaluator) functions() map[string]function.Function {
	plain := func(f func(string) string) function.Function {
		return textFunction(func(s string) (string, error) { return f(s), nil })
	}
	all := map[string]function.Function{
		"abs": stdlib.AbsoluteFunc, "ceil": stdlib.CeilFunc, "floor": stdlib.FloorFunc, "log": stdlib.LogFunc,
		"max": stdlib.MaxFunc, "min": stdlib.MinFunc, "parseint": stdlib.ParseIntFunc, "pow": stdlib.PowFunc,
		"signum": stdlib.SignumFunc, "range": stdlib.RangeFunc, "chomp": stdlib.ChompFunc, "indent": stdlib.IndentFunc,
		"lower": stdlib.LowerFunc, "upper": stdlib.UpperFunc, "title": stdlib.TitleFunc, "split": stdlib.SplitFunc,
		"replace": stdlib.ReplaceFunc, "regex_replace": stdlib.RegexReplaceFunc, "strlen": stdlib.StrlenFunc,
		"strrev": stdlib.ReverseFunc, "substr": stdlib.SubstrFunc, "trim": stdlib.TrimFunc, "sort": stdlib.SortFunc,
		"trimprefix": stdlib.TrimPrefixFunc, "trimsuffix": stdlib.TrimSuffixFunc, "trimspace": stdlib.TrimSpaceFunc,
		"contains": stdlib.ContainsFunc, "csvdecode": stdlib.CSVDecodeFunc, "formatdate": stdlib.FormatDateFunc,
		"timeadd": stdlib.TimeAddFunc, "jsondecode": stdlib.JSONDecodeFunc, "jsonencode": stdlib.JSONEncodeFunc,
		"yamldecode": ctyyaml.YAMLDecodeFunc, "yamlencode": ctyyaml.YAMLEncodeFunc,
		"basename": plain(path.Base), "dirname": plain(path.Dir), "abspath": plain(path.Clean), "urlencode": plain(url.QueryEscape),
		"sha256":       plain(func(s string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(s))) }),
		"base64encode": plain(func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }),
		"base64decode": textFunction(func(s string) (string, error) {
			data, err := base64.StdEncoding.DecodeString(s)
			return string(data), err
		}),
		"file": textFunction(e.readFile),
	}
	for name, f := range all {
		all[name] = refuseSealed(f)
	}
	for name, f := range map[string]function.Function{ // these only move their arguments
		"can": tryfunc.CanFunc, "try": tryfunc.TryFunc, "chunklist": stdlib.ChunklistFunc, "coalesce": stdlib.CoalesceFunc,
		"coalescelist": stdlib.CoalesceListFunc, "compact": stdlib.CompactFunc, "concat": stdlib.ConcatFunc,
		"distinct": stdlib.DistinctFunc, "element": stdlib.ElementFunc, "flatten": stdlib.FlattenFunc,
		"format": stdlib.FormatFunc, "formatlist": stdlib.FormatListFunc, "index": stdlib.IndexFunc, "join": stdlib.JoinFunc,
		"keys": stdlib.KeysFunc, "length": stdlib.LengthFunc, "lookup": stdlib.LookupFunc, "merge": stdlib.MergeFunc,
		"reverse": stdlib.ReverseListFunc, "setintersection": stdlib.SetIntersectionFunc, "setproduct": stdlib.SetProductFunc,
		"setunion": stdlib.SetUnionFunc, "slice": stdlib.SliceFunc, "values": stdlib.ValuesFunc, "zipmap": stdlib.ZipmapFunc,
	} {
		all[name] = f
	}
	return all
}

package compose_test

import (
	"context"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func is[T any](T) {}

func isComparable[T comparable]() {}

// These released types are aliases, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _() {
	is[func(context.Context, compose.Options) (*manifest.Bundle, error)](compose.Load)
	is[func(context.Context, compose.Options) ([]compose.ProposedStack, error)](compose.Propose)
	is[func(context.Context, compose.Options) ([]compose.StackSurvey, []manifest.Problem, error)](compose.Survey)
	is[func(context.Context, compose.Options) ([]manifest.VariableSet, error)](compose.LocalValues)

	var o compose.Options
	is[[]*string]([]*string{&o.Root, &o.Path, &o.Source, &o.Cluster})
	is[[]*[]string]([]*[]string{&o.Files, &o.Profiles, &o.Ignored})
	is[manifest.Revision](o.Revision)
	is[map[string]string](o.Vars)
	is[func(string) (string, bool)](o.Hash)
	is[*compose.Cache](o.Cache)
	is[[]manifest.Problem](o.Omitted)
	is[compose.Limits](o.Limits)
	is[*manifest.Values](o.Values)
	is[bool](o.SkipDecryption)
	is[[]byte](o.Settings)

	var l compose.Limits
	is[[]int64]([]int64{l.FileSize, l.ContentSize, l.MountedFileSize})
	is[[]int]([]int{l.ContentFiles, l.Stacks, l.Services, l.Ports, l.Units, l.Directories})
	isComparable[compose.Limits]()

	stats := new(compose.Cache).Stats()
	is[compose.CacheStats](stats)
	is[[]int]([]int{stats.Rendered, stats.Reused})
	isComparable[compose.CacheStats]()

	var s compose.StackSurvey
	is[manifest.FoundStack](s.FoundStack)
	is[string](s.Name) // promoted
	is[*manifest.Stack](s.Stack)
	is[[]manifest.Problem](s.Problems)
	is[[]manifest.VariableSet](s.Local)
	is[[]compose.MissingVariable](s.Missing)
	is[[]string](s.MissingFiles)

	var v compose.MissingVariable
	is[[]string]([]string{v.Name, v.Example})
	is[manifest.Pos](v.Pos)
	is[bool](v.Plain)
	isComparable[compose.MissingVariable]()
}

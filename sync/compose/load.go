package compose

import (
	"context"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// These names are released. They forward to package render.
type (
	// Options select what to load. In this package, empty Readers mean only [Reader].
	Options = render.Options
	// Limits bounds the size of files, mounted directories, stacks and the tree.
	Limits = render.Limits
	// Cache keeps the rendered stacks of one source between loads.
	Cache = render.Cache
	// CacheStats counts the stacks of all loads that used a cache.
	CacheStats = render.CacheStats
	// StackSurvey is what a stack of a work tree needs from outside Git.
	StackSurvey = render.StackSurvey
	// MissingVariable is a variable that has neither a value nor a default.
	MissingVariable = render.MissingVariable
)

const (
	// DefaultMountedFileSize is the default size limit of a mounted repository file.
	DefaultMountedFileSize = render.DefaultMountedFileSize
	// RuleIgnored is the rule of the notice that names the files left out by Options.Ignored.
	RuleIgnored = render.RuleIgnored
)

func withDefaultReader(o Options) Options {
	if len(o.Readers) == 0 {
		o.Readers = []render.Reader{Reader{}}
	}
	return o
}

// Load renders a tree of Compose files; see [render.Load].
func Load(ctx context.Context, o Options) (*manifest.Bundle, error) {
	return render.Load(ctx, withDefaultReader(o))
}

// Survey reports what each stack of a work tree needs from outside Git; see [render.Survey].
func Survey(ctx context.Context, o Options) ([]StackSurvey, []manifest.Problem, error) {
	return render.Survey(ctx, withDefaultReader(o))
}

// LocalValues returns the variables of the env files that Git ignores; see [render.LocalValues].
func LocalValues(ctx context.Context, o Options) ([]manifest.VariableSet, error) {
	return render.LocalValues(ctx, withDefaultReader(o))
}

// ParseSize reads a positive size for [Limits], such as 200MiB or 1g.
func ParseSize(text string) (int64, error) { return render.ParseSize(text) }

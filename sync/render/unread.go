package render

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A plan may not read a new path of a secret store, so it does not know the keys. It assumes that the path has the
// variables that the stack lacks. They are sealed and have no value, so everything else is checked as in a deployment.

// assumption is a variable that an unread path may have. file is the env file that needs it, or "" for interpolation.
type assumption struct{ file, name string }

// withAssumptions returns a loader that supplies those variables.
func (l *Loader) withAssumptions(ctx context.Context, p Plan) (*Loader, error) {
	sets := l.sets[cmp.Or(p.Name, l.defaultName(p.Dir))]
	hasUnknownKeys := func(e settings.StoreEntry) bool {
		origin := manifest.StoreRead{Store: e.Store, Path: e.Path}.Origin()
		return len(e.Vars) == 0 && !slices.ContainsFunc(sets, func(s manifest.VariableSet) bool { return s.From == origin })
	}
	if l.needs != nil || !slices.ContainsFunc(p.Entry.SecretStores, hasUnknownKeys) {
		return l, nil
	}
	own := *l
	own.assumed = map[assumption]bool{}
	for range maxSurveyRounds {
		probe := own
		probe.needs = stackvalues.NewNeeds()
		if _, _, err := probe.read(ctx, p, l.tree.Fork()); err != nil {
			return nil, err
		}
		known := len(own.assumed)
		addAssumptions(own.assumed, probe.needs)
		if len(own.assumed) == known {
			break
		}
	}
	return &own, nil
}

func addAssumptions(assumed map[assumption]bool, needs *stackvalues.Needs) {
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(needs.Missing)), maps.Keys(needs.Required)) {
		if canBeSealed := needs.Fields[name] == ""; canBeSealed {
			assumed[assumption{name: name}] = true
		}
	}
	for key := range needs.Keys {
		assumed[assumption{key[0], key[1]}] = true
	}
}

// unreadNames returns the sorted variables that an unread path is taken to supply to an env file.
func (in *Input) unreadNames(e settings.StoreEntry, file string) []string {
	names := slices.Collect(maps.Keys(e.Vars))
	isInterpolated := file == "" || slices.Contains(in.Settings.Entry.EnvFiles, file)
	for a := range in.loader.assumed {
		if isForFile := a.file == file || a.file == "" && isInterpolated; isForFile && len(e.Vars) == 0 {
			names = append(names, a.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Package values stores the variables and SOPS keys that revisions are rendered with, and manages the values
// that charts generate.
//
// The variables of one scope are one sealed secret, so an import is atomic. A record repeats their
// names and plain values, so that any node can list them. Admission notices a change by itself.
//
// Rendering sees placeholders, which sync/internal/stackvalues supplies and the node of a task substitutes.
package values

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxNamed bounds the variable names in an audit event.
const maxNamed = 10

type store struct {
	feature.Host
	cluster string
}

// New returns the feature. It tells clients the cluster's name, so that they render as the daemon does.
func New(host feature.Host, cluster string) feature.Feature {
	s := store{host, cluster}
	return feature.Feature{
		Operations: []feature.Operation{
			feature.On(api.SetVariables, s.set),
			feature.On(api.RemoveVariables, s.remove),
			feature.On(api.RevertVariables, s.revert),
			feature.On(api.CreateSOPSKey, s.createKey),
			feature.On(api.ImportSOPSKeys, s.importKeys),
			feature.On(api.RemoveSOPSKey, s.removeKey),
			feature.On(api.ShowGenerated, s.showGenerated),
			feature.On(api.SetGenerated, s.setGenerated),
			feature.On(api.ResetGenerated, s.resetGenerated),
		},
		Controllers: []control.Controller{control.OnLeader("generated values", s.runEditCollector)},
		Routes: []api.Route{
			api.ListValues.Handle(s.list), api.CompareVariables.Handle(s.compare), api.ListGenerated.Handle(s.listGenerated),
		},
		Notices: (&certificateWatch{host: host}).notices,
	}
}

// edit is the variables of a scope while they are changed.
type edit struct {
	view      *state.View
	scope     manifest.VariableScope
	version   uint64 // of the secret; 0 if the scope is new
	variables map[string]manifest.Variable
	before    map[string]manifest.Variable // as stored
}

func (s store) open(scope manifest.VariableScope) (*edit, error) {
	v := s.View()
	if scope.File = path.Clean(scope.File); !scope.Mounted && (scope.File == "." || scope.File == ".env") {
		scope.File = ""
	}
	if scope.Source = cmp.Or(scope.Source, defaultSource(v, scope.Stack)); scope.Source == "" {
		return nil, api.Invalidf("cannot tell which source the variables belong to; add --source NAME")
	}
	var set manifest.VariableSet
	stored, exists := v.Secrets.Get(sealedvalues.VariablesName(scope))
	if exists {
		if err := s.Secrets.Decode(stored.Value, &set); err != nil {
			return nil, err
		}
	}
	e := &edit{view: v, scope: scope, version: stored.Version, variables: map[string]manifest.Variable{}}
	for _, variable := range set.Variables {
		e.variables[variable.Name] = variable
	}
	e.before = maps.Clone(e.variables)
	return e, nil
}

// defaultSource returns the source of a stack, or the only source of stacks, or "". The stack of a
// preview has none, because its variables are set with Preview.
func defaultSource(v *state.View, stack string) string {
	if e, ok := v.Stacks.Get(stack); ok {
		if api.IsPreviewSource(e.Value.Source) {
			return ""
		}
		return e.Value.Source
	}
	var names []string
	for name, e := range v.Sources.All() {
		if !e.Value.Policy && !api.IsPreviewSource(name) {
			names = append(names, name)
		}
	}
	if len(names) != 1 {
		return ""
	}
	return names[0]
}

func (s store) set(ctx context.Context, r feature.Request, set manifest.VariableSet) (api.Result, error) {
	e, err := s.open(set.VariableScope)
	if err != nil {
		return api.Result{}, err
	}
	if set.Mounted && e.view.Format < state.StoredFilesFormat {
		return api.Result{}, api.Conflictf("not all nodes can use stored files; upgrade gitopsd on each of them")
	}
	var names []string
	for _, v := range set.Variables {
		e.variables[v.Name], names = v.Normalized(), append(names, v.Name)
	}
	if set.Mounted {
		return s.save(ctx, r, e, "stored "+e.describe(names))
	}
	note := s.keepNeededPlain(ctx, e) + s.noteAbsentFiles(ctx, e)
	return s.save(ctx, r, e, "set "+e.describe(names)+note)
}

// compare asks the leader, because a worker may lack the key.
func (s store) compare(ctx context.Context, _ api.Reader, set manifest.VariableSet) (map[string]bool, error) {
	local := func(_ context.Context, set manifest.VariableSet) (map[string]bool, error) {
		e, err := s.open(set.VariableScope)
		if err != nil {
			return nil, err
		}
		isEqual := map[string]bool{}
		for name := range e.variables {
			isEqual[name] = false
		}
		for _, v := range set.Variables {
			if stored, exists := e.variables[v.Name]; exists {
				isEqual[v.Name] = stored.Value == v.Value
			}
		}
		return isEqual, nil
	}
	return peer.Call(ctx, s.Peers.Leader(ctx, s.Fresh), api.CompareVariables.Call, set, local)
}

func (s store) remove(ctx context.Context, r feature.Request, removal api.VariableRemoval) (api.Result, error) {
	e, err := s.open(removal.VariableScope)
	if err != nil {
		return api.Result{}, err
	}
	names, known := removal.Names, slices.Sorted(maps.Keys(e.variables))
	if removal.All {
		names = known
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return api.Result{}, api.NotFoundf("variable", name, known)
		}
		delete(e.variables, name)
	}
	message, name := "removed "+e.describe(names), sealedvalues.VariablesName(e.scope)
	if len(e.variables) > 0 {
		return s.save(ctx, r, e, message)
	}
	var changes []state.Change
	if e.version > 0 {
		changes = append(changes, state.Delete[state.Secret](name, e.version))
	}
	if listing, ok := state.VariableListings.Get(e.view, name); ok {
		changes = append(changes, state.VariableListings.Delete(name, listing.Version))
	}
	return s.commit(ctx, r, e, message, changes...)
}

func (s store) save(ctx context.Context, r feature.Request, e *edit, message string) (api.Result, error) {
	set, listing := manifest.VariableSet{VariableScope: e.scope}, manifest.VariableSet{VariableScope: e.scope}
	for _, name := range slices.Sorted(maps.Keys(e.variables)) {
		v := e.variables[name]
		set.Variables = append(set.Variables, v)
		if !v.Plain {
			v.Value = ""
		}
		listing.Variables = append(listing.Variables, v)
	}
	if data, err := json.Marshal(set); err != nil || len(data) > e.maxSize() {
		return api.Result{}, api.Invalidf("the variables exceed the limit of %s for one stack, source or env_file; "+
			"store large values with `gitopsctl secret set`", manifest.Bytes(manifest.MaxSecret))
	}
	sealed, err := s.Secrets.SealJSON(sealedvalues.VariablesName(e.scope), set)
	if err != nil {
		return api.Result{}, err
	}
	return s.commit(ctx, r, e, message, state.Put(sealed.Name, e.version, sealed), state.VariableListings.Set(sealed.Name, listing))
}

// maxSize returns the limit of the variables as JSON, in which a file is a third larger.
func (e *edit) maxSize() int {
	if e.scope.Mounted {
		return seal.MaxDocument
	}
	return manifest.MaxSecret
}

// describe names variables and their scope. It points out an unknown owner, which may be a typo.
func (e *edit) describe(names []string) string {
	text := strings.Join(names, ", ")
	if len(names) == 0 || len(names) > maxNamed {
		text = fmt.Sprintf("%d variables", len(names))
	}
	if e.scope.File != "" && !e.scope.Mounted {
		text += " in " + e.scope.File
	}
	text += " for "
	if e.scope.Preview {
		text += "previews of "
	}
	_, exists := e.view.Sources.Get(e.scope.Source)
	if e.scope.Stack != "" {
		stack, _ := e.view.Stacks.Get(e.scope.Stack)
		text, exists = text+"stack "+e.scope.Stack+" of ", stack.Value.Source == e.scope.Source
	}
	if e.scope.Node != "" {
		text += "node " + e.scope.Node + " of "
		exists = exists && e.hasStack()
	}
	text += "source " + e.scope.Source
	if !exists {
		text += " (not deployed)"
	}
	return text
}

// hasStack reports whether the scope applies to a stack.
func (e *edit) hasStack() bool {
	for _, entry := range e.view.Stacks.All() {
		if e.appliesTo(&entry.Value) {
			return true
		}
	}
	return false
}

func (e *edit) appliesTo(s *state.Stack) bool {
	return s.Source == e.scope.Source && e.scope.AppliesTo(s.Name, e.view.ListedNode(s))
}

// list shows a caller with limited scope the variables that apply to its stacks.
func (s store) list(_ context.Context, reader api.Reader, q api.ValuesQuery) (api.ValuesInfo, error) {
	v := s.View()
	out := api.ValuesInfo{Sets: []manifest.VariableSet{}, Cluster: s.cluster}
	out.SourceRecipients = sourceRecipients(v, q.Source)
	out.Recipients = append(recipients(v, team.Scope{}), out.SourceRecipients...)
	visibleSources := map[string]bool{}
	for name, e := range v.Stacks.All() {
		if reader.Sees(name) {
			visibleSources[e.Value.Source] = true
		}
	}
	for name, e := range state.VariableListings.All(v) {
		set := e.Value
		isVisible := reader.Sees(set.Stack) || (set.Stack == "" && visibleSources[set.Source])
		isStored := v.Secrets.Ref(name) != nil // a restore can recover a listing without its values
		switch {
		case !isVisible || !isStored || cmp.Or(q.Source, set.Source) != set.Source:
		case set.From != "":
			out.FromStores = append(out.FromStores, set)
		default:
			out.Sets = append(out.Sets, set)
		}
	}
	out.Deployed = slices.DeleteFunc(sealedvalues.DeployedStacks(v, q.Source), func(d manifest.DeployedStack) bool {
		return !reader.Sees(d.Name)
	})
	return out, nil
}

package render

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// storeReads returns the references of the stack's entry, in its order. A preview has none.
func (in *Input) storeReads(stack string) (reads []manifest.StoreRead) {
	if stack == "" || in.Values.OmitEncrypted {
		return nil
	}
	for i, e := range in.Settings.Entry.SecretStores {
		reads = append(reads, manifest.StoreRead{
			Stack: stack, Store: e.Store, Path: e.Path, Pos: in.Settings.ItemPos("secretStores", i),
		})
	}
	return reads
}

// applyStores replaces the sets that were read from secret stores with the variables that the stack's entry takes
// from them. Rendering never contacts a store: admission reads what is missing, and renders again.
func (in *Input) applyStores(stack string, sets []manifest.VariableSet) []manifest.VariableSet {
	out := slices.DeleteFunc(slices.Clone(sets), func(s manifest.VariableSet) bool { return s.From != "" })
	for i, read := range in.storeReads(stack) {
		e := in.Settings.Entry.SecretStores[i]
		set := manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: stack}}
		if file := path.Clean(e.EnvFile); file != "." && file != envfile.DefaultName {
			set.File = file
		}
		if at := slices.IndexFunc(sets, func(s manifest.VariableSet) bool { return s.From == read.Origin() }); at >= 0 {
			keys := sets[at].Variables
			if sets[at].Leased {
				keys = in.Values.Sealed.Lease(sets[at])
			}
			set.Variables, in.storeKeys[read.Origin()] = in.selectKeys(e, read, keys), keys
		} else {
			names, needed := in.unreadNames(e, set.File), ""
			if len(names) > 0 && len(e.Vars) == 0 {
				needed = fmt.Sprintf("; it is assumed to have %.300s", strings.Join(names, ", "))
			}
			in.Report.AddAbout(read.Origin(), manifest.Notice, manifest.RuleStoreUnread, read.Pos,
				"%s is read only when the cluster deploys this revision, so its values are not checked%s", read.Origin(), needed)
			for _, name := range names {
				set.Variables = append(set.Variables, manifest.Variable{Name: name})
			}
		}
		set.Variables = slices.DeleteFunc(set.Variables, func(v manifest.Variable) bool { return isSetting(v.Name) })
		out = append(out, set)
	}
	return out
}

// adviseOnStores points from a missing variable to a path that may have got it since the cluster last read it.
func (in *Input) adviseOnStores(p *manifest.Problem) {
	if p.Rule != "variable-required" && p.Rule != "variable-unset" {
		return
	}
	for i, read := range in.storeReads(p.Stack) {
		_, isRead := in.storeKeys[read.Origin()]
		e := in.Settings.Entry.SecretStores[i]
		if isRead && len(e.Vars) == 0 && e.EnvFile == "" {
			p.Message += fmt.Sprintf("; for a secret, add it to %s instead and run `gitopsctl store refresh %s`",
				read.Origin(), read.Store)
			return
		}
	}
}

// isSetting reports whether a variable configures the rendering itself, which a store may not do.
func isSetting(name string) bool {
	return slices.Contains(manifest.ProjectSettings, name) ||
		name == stackvalues.HostPathsVariable || name == stackvalues.SubnetsVariable
}

func (in *Input) selectKeys(
	e settings.StoreEntry, read manifest.StoreRead, keys []manifest.Variable,
) (out []manifest.Variable) {
	if len(e.Vars) == 0 {
		return slices.Clone(keys)
	}
	for _, name := range slices.Sorted(maps.Keys(e.Vars)) {
		v := manifest.Variable{}
		if at := slices.IndexFunc(keys, func(k manifest.Variable) bool { return k.Name == e.Vars[name] }); at >= 0 {
			v = keys[at]
		} else {
			in.Report.Errorf("store-key", read.Pos, "%s has no key %.80q; add it there, or correct vars.%s",
				read.Origin(), e.Vars[name], name)
		}
		v.Name = name
		out = append(out, v)
	}
	return out
}

// addIdentityTokens gives containers the tokens that the stack's entry requests. The stack may be nil.
func (in *Input) addIdentityTokens(stack *manifest.Stack) {
	if stack == nil || in.Values.OmitEncrypted { // a preview runs unmerged code
		return
	}
	for i, e := range in.Settings.Entry.IdentityTokens {
		token, isUsed := e.Token(), false
		for s := range stack.Services {
			svc := &stack.Services[s]
			for k := range svc.Containers {
				c := &svc.Containers[k]
				if svc.Name != e.Service && c.Name != e.Service {
					continue
				}
				// An entry for a container overrides the one for its service, or the reverse: the later one wins.
				c.Identity = slices.DeleteFunc(slices.Clone(c.Identity), func(t manifest.IdentityToken) bool {
					return t.Name == token.Name
				})
				c.Identity, isUsed = append(c.Identity, token), true
				slices.SortFunc(c.Identity, func(a, b manifest.IdentityToken) int { return strings.Compare(a.Name, b.Name) })
			}
		}
		if !isUsed {
			in.Report.Add(manifest.Warn, "identity-unused", in.Settings.ItemPos("identityTokens", i), "",
				"identityTokens: the stack has no enabled service %.80q; correct the name", e.Service)
		}
	}
}

package values

import (
	"context"
	"maps"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const maxKeys = 16

// recipients lists the keys that have exactly this scope.
func recipients(v *state.View, scope team.Scope) []string {
	out := []string{}
	for name := range v.Secrets.Below(sealedvalues.SOPSPrefix) {
		if recipient, of := team.SplitKey(strings.TrimPrefix(name, sealedvalues.SOPSPrefix)); of == scope {
			out = append(out, recipient)
		}
	}
	return out
}

// sourceRecipients lists the keys that only one source has.
func sourceRecipients(v *state.View, source string) []string {
	if source == "" {
		return nil
	}
	return recipients(v, team.Scope{Source: source})
}

func (s store) createKey(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	if v := s.View(); len(recipients(v, r.Scope)) > 0 {
		return api.Result{Index: v.Index, Message: "the cluster already has a SOPS key"}, nil
	}
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return api.Result{}, err
	}
	return s.importKeys(ctx, r, api.SOPSKeys{Identities: key.String()})
}

// parseKeys returns the keys of an identity file by recipient. The library's errors can quote a key.
func parseKeys(text string) (map[string]string, error) {
	keys := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, err := age.ParseX25519Identity(line)
		if err != nil {
			return nil, api.Invalidf("line %d is not an X25519 age key; use a file written by age-keygen", i+1)
		}
		keys[key.Recipient().String()] = line
	}
	if len(keys) == 0 {
		return nil, api.Invalidf("the file has no age key; use a file written by age-keygen")
	}
	return keys, nil
}

func (s store) importKeys(ctx context.Context, r feature.Request, in api.SOPSKeys) (api.Result, error) {
	keys, err := parseKeys(in.Identities)
	if err != nil {
		return api.Result{}, err
	}
	if _, err := api.ResolveScope(s.View(), r.Scope); err != nil {
		return api.Result{}, err
	}
	others := slices.DeleteFunc(recipients(s.View(), r.Scope), func(name string) bool { return keys[name] != "" })
	if len(others)+len(keys) > maxKeys {
		return api.Result{}, api.Invalidf("a cluster can have %d SOPS keys; remove one with `gitopsctl sops rm`",
			maxKeys)
	}
	var changes []state.Change
	added := slices.Sorted(maps.Keys(keys))
	for _, recipient := range added {
		sealed, err := s.Secrets.SealJSON(r.Scope.Key(sealedvalues.SOPSPrefix+recipient), keys[recipient])
		if err != nil {
			return api.Result{}, err
		}
		changes = append(changes, state.Set(sealed.Name, sealed))
	}
	message := "added the SOPS key for " + strings.Join(added, ", ")
	if r.Scope.Source != "" {
		message += " to " + r.Scope.String()
		if slices.ContainsFunc(recipients(s.View(), team.Scope{}), func(name string) bool { return keys[name] != "" }) {
			message += "; all sources keep it until you run `gitopsctl sops rm` without --source"
		}
	}
	return r.Commit(ctx, message, changes...)
}

func (s store) removeKey(ctx context.Context, r feature.Request, in api.SOPSRecipient) (api.Result, error) {
	if _, err := age.ParseX25519Recipient(in.Recipient); err != nil { // not quoted: it may be a private key
		return api.Result{}, api.Invalidf("invalid recipient; use a line of `gitopsctl sops recipient`")
	}
	v, name := s.View(), r.Scope.Key(sealedvalues.SOPSPrefix+in.Recipient)
	e, ok := v.Secrets.Get(name)
	if !ok {
		return api.Result{}, api.NotFoundf("SOPS recipient", in.Recipient, recipients(v, r.Scope))
	}
	return r.Commit(ctx, "removed the SOPS key for "+in.Recipient, state.Delete[state.Secret](name, e.Version))
}

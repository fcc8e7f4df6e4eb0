// Package sourceedit computes the settings of an existing source after `source set` or a repeated `source add`. It does
// no I/O.
package sourceedit

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// setting is one field of a source.
type setting struct {
	flag     string
	value    reflect.Value
	isHidden bool // a credential, or the content of a file
}

// settingsOf returns the settings of a result of specOf, by which they can also be changed.
func settingsOf(s *api.SourceSpec) []setting {
	shown := func(flag string, field any) setting { return setting{flag, reflect.ValueOf(field).Elem(), false} }
	hidden := func(flag string, field any) setting { return setting{flag, reflect.ValueOf(field).Elem(), true} }
	previews := &s.Forge.Previews
	return []setting{
		shown("url", &s.URL),
		shown("branch", &s.Branch),
		shown("tag", &s.Tag),
		shown("tag-range", &s.TagRange),
		shown("wait-for", &s.WaitFor),
		shown("path", &s.Path),
		shown("interval", &s.Interval),
		shown("verify", &s.Verify),
		shown("plain-http", &s.PlainHTTP),
		hidden("signers-file", &s.Signers),
		hidden("username", &s.Username), // it may be a token
		hidden("token-file", &s.Token),
		hidden("ca-file", &s.CA),
		hidden("key-file", &s.Key),
		hidden("passphrase-file", &s.Passphrase),
		hidden("known-hosts-file", &s.KnownHosts),
		shown("forge", &s.Forge.Kind),
		shown("forge-api", &s.Forge.API),
		hidden("forge-token-file", &s.Forge.Token),
		shown("github-app-id", &s.Forge.AppID),
		hidden("github-app-key-file", &s.Forge.AppKey),
		shown("previews", &previews.Max),
		shown("preview-domain", &previews.Domain),
		shown("preview-ttl", &previews.TTL),
		shown("preview-tasks", &previews.Quota.Tasks),
		shown("preview-memory", &previews.Quota.Memory),
		shown("preview-cpus", &previews.Quota.CPU),
		shown("commit-author", &s.Forge.Author),
		hidden("commit-key-file", &s.Forge.SigningKey),
	}
}

// specOf is the inverse of [admission.SourceOf]. The result's Forge is never nil.
func specOf(s admission.Source) *api.SourceSpec {
	c := s.Credentials
	return &api.SourceSpec{
		Name: s.Name, URL: s.URL, Branch: s.Branch, Tag: s.Tag, Path: s.Path, Interval: s.Interval,
		Verify: s.Verify, Signers: s.Signers, KnownHosts: s.Known, Yes: s.Yes, Policy: s.Policy, PlainHTTP: s.PlainHTTP,
		Username: c.Username, Token: c.Token, Key: c.PrivateKey, Passphrase: c.Passphrase, CA: c.CA,
		Forge: new(forge.Settings(s)), TagRange: s.TagRange, WaitFor: s.WaitFor,
	}
}

// Apply returns the settings and credentials of a source after a change, without its sync progress.
func Apply(old admission.Source, change api.SourceChange) (admission.Source, error) {
	before := specOf(admission.SourceOf(*specOf(old))) // earlier releases left a user name in the URL
	next := specOf(admission.SourceOf(*before))
	values := settingsOf(specOf(admission.SourceOf(change.Values)))
	given := map[string]bool{}
	for _, flag := range givenFlags(change) {
		i := slices.IndexFunc(values, func(s setting) bool { return s.flag == flag })
		if i < 0 {
			return old, api.Invalidf("unknown setting %.100q; see `gitopsctl source set --help`", flag)
		}
		settingsOf(next)[i].value.Set(values[i].value)
		given[flag] = true
	}
	adjustDependents(before, next, given)
	if next.Verify != "" {
		next.Signers = cmp.Or(next.Signers, old.Omitted.Signers)
	}
	if err := cmp.Or(next.Check(), checkRecipients(before, next, given)); err != nil {
		return old, err
	}
	if *next.Forge == (api.ForgeSpec{}) {
		next.Forge = nil
	}
	src := admission.SourceOf(*next)
	src.Omitted = withoutGiven(old.Omitted, given)
	return src, nil
}

// givenFlags returns the settings of a change, including the credentials in its URL.
func givenFlags(change api.SourceChange) []string {
	flags := slices.Clone(change.Settings)
	inURL := admission.SourceOf(api.SourceSpec{URL: change.Values.URL}).Credentials
	if inURL.Username != "" {
		flags = append(flags, "username")
	}
	if inURL.Token != "" {
		flags = append(flags, "token-file")
	}
	return flags
}

// adjustDependents changes the settings that cannot stay as they are beside the given ones.
func adjustDependents(before, next *api.SourceSpec, given map[string]bool) {
	refs := map[string]*string{"branch": &next.Branch, "tag": &next.Tag, "tag-range": &next.TagRange}
	selectsRef := given["branch"] || given["tag"] && next.Tag != "" || given["tag-range"] && next.TagRange != ""
	for flag, ref := range refs {
		if selectsRef && !given[flag] {
			*ref = ""
		}
	}
	sharesToken := before.Token != "" && before.Forge.Token == before.Token
	if sharesToken && given["token-file"] && next.Token != "" && !given["forge-token-file"] {
		next.Forge.Token = next.Token
		given["forge-token-file"] = true
	}
	if given["previews"] && next.Forge.Previews.Max == 0 {
		next.Forge.Previews = api.PreviewSpec{}
	}
	if given["forge"] && next.Forge.Kind == "" {
		next.Forge = &api.ForgeSpec{Author: next.Forge.Author, SigningKey: next.Forge.SigningKey}
	}
}

// Describe lists the settings that differ, with their old and new values. It shows no credential.
func Describe(old, next admission.Source) (changes []string) {
	before := settingsOf(specOf(old))
	for i, s := range settingsOf(specOf(next)) {
		was := before[i].value
		switch {
		case was.Equal(s.value):
		case !s.isHidden:
			changes = append(changes, fmt.Sprintf("--%s %s -> %s", s.flag, formatValue(was), formatValue(s.value)))
		case was.IsZero():
			changes = append(changes, "--"+s.flag+" added")
		case s.value.IsZero():
			changes = append(changes, "--"+s.flag+" removed")
		default:
			changes = append(changes, "--"+s.flag+" replaced")
		}
	}
	return changes
}

func formatValue(value reflect.Value) string {
	if value.IsZero() {
		return "(unset)"
	}
	return manifest.ShellWord(manifest.MaskText(fmt.Sprint(value.Interface())))
}

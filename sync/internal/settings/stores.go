package settings

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxStoreEntries = 32 // of each list, in one stack
	maxAudience     = 256
	minTokenTTL     = 30 * time.Second
	maxTokenTTL     = 24 * time.Hour
)

// StoreEntry supplies variables from one path of a secret store.
type StoreEntry struct {
	Store   string            `yaml:"store" doc:"Name of a store that an admin has defined with gitopsctl store set."`
	Path    string            `yaml:"path" doc:"Path in the store, such as secret/data/shop or database/creds/shop."`
	Vars    map[string]string `yaml:"vars" doc:"Variables to set, each with the key that supplies it. Default: one variable for each key."`
	EnvFile string            `yaml:"envFile" doc:"The env file to supply, relative to the stack's directory. Default .env, which is also used for interpolation."`
}

// GeneratedEntry takes variables from a Secret that the chart of another stack generates.
type GeneratedEntry struct {
	Secret  string            `yaml:"secret" doc:"The Secret, as NAMESPACE/NAME."`
	Vars    map[string]string `yaml:"vars" doc:"Variables to set, each with the key that supplies it. Default: one variable for each key."`
	EnvFile string            `yaml:"envFile" doc:"The env file to supply, relative to the stack's directory. Default .env, which is also used for interpolation."`
}

// TokenEntry requests an identity token for the tasks of a service.
type TokenEntry struct {
	Service  string `yaml:"service" doc:"Service whose tasks get the token."`
	Audience string `yaml:"audience" doc:"The aud claim: who may accept the token."`
	File     string `yaml:"file" doc:"Name of the file in /run/identity. Default token."`
	TTL      string `yaml:"ttl" doc:"Lifetime, from 30s to 24h. The file is renewed after half of it. Default 15m."`
}

var variableName = regexp.MustCompile(`^[\w.-]{1,256}$`)

// Token converts a valid entry.
func (t TokenEntry) Token() manifest.IdentityToken {
	ttl, _ := time.ParseDuration(cmp.Or(t.TTL, "15m")) // 0 is refused as too short
	return manifest.IdentityToken{Name: cmp.Or(t.File, "token"), Audience: t.Audience, TTL: manifest.Duration(ttl)}
}

// ItemPos returns the position of an element of a list in the stack's entry.
func (s Scope) ItemPos(key string, index int) manifest.Pos {
	pos := s.Pos()
	_, stacks := yamlfile.Entry(s.File.root, "stacks")
	if stacks == nil {
		return pos
	}
	for _, entry := range yamlfile.Deref(stacks).Content {
		_, list := yamlfile.Entry(entry, key)
		if entry.Line == s.Line && list != nil && index < len(yamlfile.Deref(list).Content) {
			pos.Line = yamlfile.Deref(list).Content[index].Line
		}
	}
	return pos
}

// validateStores checks the secretStores, generatedSecrets and identityTokens of an entry.
func (s Scope) validateStores() (out []*diag.Fault) {
	var key string
	var index int
	fail := func(format string, args ...any) {
		out = append(out, diag.Faultf(s.ItemPos(key, index).Line, "settings-value", "%s: %s", key,
			fmt.Sprintf(format, args...)))
	}
	for i, e := range s.Entry.SecretStores {
		key, index = "secretStores", i
		switch {
		case i == maxStoreEntries:
			fail("more than the limit of %d entries; store several keys under one path", maxStoreEntries)
		case !IsStackName(e.Store):
			fail("invalid store %.80q; use a name that `gitopsctl store ls` lists", e.Store)
		case !manifest.IsStorePath(e.Path):
			fail("invalid path %.80q; use %s", e.Path, manifest.StorePathSyntax)
		}
		for _, name := range slices.Sorted(maps.Keys(e.Vars)) {
			if !variableName.MatchString(name) || e.Vars[name] == "" {
				fail("invalid variable %.80q; write NAME: KEY, as in DB_PASSWORD: password", name)
			}
		}
	}
	for i, e := range s.Entry.GeneratedSecrets {
		key, index = "generatedSecrets", i
		if i == maxStoreEntries {
			fail("more than the limit of %d entries; split the stack", maxStoreEntries)
		}
		for _, name := range slices.Sorted(maps.Keys(e.Vars)) {
			if !variableName.MatchString(name) || e.Vars[name] == "" {
				fail("invalid variable %.80q; write NAME: KEY, as in DB_PASSWORD: password", name)
			}
		}
	}
	seen := map[[2]string]bool{}
	for i, e := range s.Entry.IdentityTokens {
		t := e.Token()
		key, index = "identityTokens", i
		switch {
		case i == maxStoreEntries:
			fail("more than the limit of %d entries; split the stack", maxStoreEntries)
		case e.Service == "" || e.Audience == "" || len(e.Audience) > maxAudience:
			fail("set service, and an audience of at most %d bytes", maxAudience)
		case !variableName.MatchString(t.Name) || t.Name[0] == '.' || len(t.Name) > 100:
			fail("invalid file %.80q; use a name without a directory, such as vault.jwt", e.File)
		case t.TTL.Std() < minTokenTTL || t.TTL.Std() > maxTokenTTL:
			fail("ttl is %.80q; use a duration from 30s to 24h", e.TTL)
		case seen[[2]string{e.Service, t.Name}]:
			fail("service %.80s has two tokens named %s; set file", e.Service, t.Name)
		}
		seen[[2]string{e.Service, t.Name}] = true
	}
	return out
}

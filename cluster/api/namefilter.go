package api

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/status/explain"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// nameFilter replaces the names that a caller may not learn.
type nameFilter struct {
	view                      *state.View
	stacks, sources, networks map[string]bool
	own                       map[string]bool // names in the caller's own stacks
}

func newNameFilter(v *state.View, c Caller) *nameFilter {
	f := &nameFilter{
		view:   v,
		stacks: map[string]bool{}, sources: map[string]bool{}, networks: map[string]bool{}, own: map[string]bool{},
	}
	add := func(stack, source string) {
		f.stacks[stack] = !c.sees(stack)
		f.sources[team.Of(source)] = !c.ownsSource(source)
	}
	// A stored message can outlive the stack or source that it names.
	for _, e := range v.Events.All() {
		add(e.Value.Stack, e.Value.Source)
	}
	for stack, e := range state.FormerOwners.All(v) {
		add(stack, e.Value)
	}
	for _, e := range team.SecretScopes.All(v) {
		add(e.Value.Stack, e.Value.Source)
	}
	for _, e := range v.Volumes.All() {
		add(e.Value.Stack, "")
	}
	for source := range v.Sources.All() {
		add("", source)
	}
	for stack := range v.Stacks.All() {
		add(stack, "")
	}
	for name, e := range v.Networks.All() {
		f.networks[name] = e.Value.Stack != "" && !c.sees(e.Value.Stack)
	}
	for name, e := range v.Sources.All() {
		if e.Value.Policy { // it is no team
			delete(f.sources, name)
		}
	}
	for _, e := range v.Events.All() {
		if c.seesEvent(&e.Value) {
			f.admit(e.Value.Stack, e.Value.Service)
		}
	}
	for _, source := range c.visibleSources(v) {
		for _, problem := range source.Problems {
			f.admit(problem.Stack, problem.Service)
		}
	}
	for _, stack := range c.Stacks {
		f.keepOwn(v, stack)
	}
	return f
}

// admit exempts the names of a service that the caller has had, or asks for. If another team has a stack of that name,
// its objects stay hidden.
func (f *nameFilter) admit(stack, service string) {
	f.own[stack] = true
	f.own[service] = true
	if !f.view.Stacks.Has(stack) {
		delete(f.stacks, stack)
	}
}

// keepOwn exempts the names that one of the caller's stacks uses itself.
func (f *nameFilter) keepOwn(v *state.View, name string) {
	stack, _ := v.Stacks.Get(name)
	delete(f.sources, team.Of(stack.Value.Source))
	release := v.AppliedRelease(&stack.Value)
	if release == nil {
		return
	}
	for service := range release.Services {
		f.own[service] = true
	}
	for _, volume := range release.Stack.Volumes {
		f.own[volume.Key] = true
	}
	for _, network := range release.Stack.Networks {
		f.own[network.Name] = true
		delete(f.networks, network.Name)
	}
}

var (
	// nameInText matches a word, path or image reference, without the punctuation that follows it.
	nameInText = regexp.MustCompile(`[\w-](?:[\w./#:@-]*\w)?`)
	// afterTakenName follows a name that the caller has asked for, in the message that refuses it.
	afterTakenName = regexp.MustCompile(`^ (belongs to|is used by|is limited to) (source|stack) `)
	// imageOrFile matches an image reference or the path of a file, whose first part is no stack.
	imageOrFile = regexp.MustCompile(`[:@]|\.[a-z]+$`)
)

// vocabulary has the words of gitopsd's own texts. Stacks have names such as backup and logs, and replacing those
// wherever they occur would garble messages and commands.
var vocabulary = sync.OnceValue(func() map[string]bool {
	words := map[string]bool{}
	for _, entry := range explain.All() {
		for _, word := range nameInText.FindAllString(entry.Title+" "+entry.Text, -1) {
			words[word] = true
		}
	}
	return words
})

// filterText replaces the hidden names in a message, or in a list of names.
func (f *nameFilter) filterText(text string, hasOnlyNames bool) string {
	var out strings.Builder
	done := 0
	for _, at := range nameInText.FindAllStringIndex(text, -1) {
		before, word, after := text[:at[0]], text[at[0]:at[1]], text[at[1]:]
		kind := f.hiddenKind(before, word, hasOnlyNames)
		if kind == "" || afterTakenName.MatchString(after) {
			continue
		}
		prefix := text[done:at[0]]
		if isInCommand := strings.Count(before, "`")%2 == 1; isInCommand {
			out.WriteString(prefix + strings.ToUpper(kind))
		} else {
			out.WriteString(strings.TrimSuffix(prefix, kind+" ") + "another " + kind)
		}
		done = at[1]
	}
	return out.String() + text[done:]
}

// hiddenKind returns what a word names, if the caller may not learn it, and otherwise "".
func (f *nameFilter) hiddenKind(before, word string, isName bool) (kind string) {
	follows := func(keyword string) bool { return strings.HasSuffix(before, keyword+" ") }
	stack, _, isQualified := strings.Cut(word, "/")
	// An error quotes what the caller has typed, and must not reveal whether that exists.
	isQuoted := strings.HasSuffix(before, `"`)
	isOwnObject := f.own[word] || slices.ContainsFunc([]string{"service", "image", "secret", "host"}, follows)
	mayBeProse := !isName && vocabulary()[word]
	switch {
	case isQuoted:
		return ""
	case follows("--username"): // that of the cluster's registry login
		return "user"
	case follows("source") && f.sources[team.Of(word)]:
		return "source"
	case follows("network") && f.networks[word]:
		return "network"
	case follows("stack") && f.stacks[word]:
		return "stack"
	case isQualified && f.stacks[stack] && !imageOrFile.MatchString(word) && !follows("image"):
		return "stack"
	case isOwnObject || mayBeProse:
		return ""
	case f.stacks[word]:
		return "stack"
	case f.sources[team.Of(word)]:
		return "source"
	}
	return ""
}

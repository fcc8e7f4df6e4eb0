package policy

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Overview describes the policy.
func (e *Engine) Overview() Overview {
	o := Overview{
		Level: e.floor(""), Sets: map[string]Level{}, Rules: e.Rules(), Lifts: e.describeRemoval(),
		Exemptions: append([]Exemption{}, e.opts.Source.Exemptions...),
	}
	for _, set := range setNames {
		o.Sets[set] = weaker(o.Level, e.setLevel(set, &Input{}))
	}
	return o
}

// Files identifies the content of the policy source, whichever node has read it. It is empty if there is none.
func (e *Engine) Files() string {
	if hash := manifest.Hash(e.opts.Source); hash != manifest.Hash(Source{}) {
		return hash
	}
	return ""
}

// IsEmpty reports whether the policy adds nothing but exemptions to the default one.
func (e *Engine) IsEmpty() bool {
	return manifest.Hash(e.opts.Source) == manifest.Hash(Source{Exemptions: e.opts.Source.Exemptions})
}

func (e *Engine) describeRemoval() string {
	src := &e.opts.Source
	var lifted, rules, exempted []string
	for _, r := range e.rules {
		if r.Set == Custom {
			rules = append(rules, r.ID)
		}
	}
	for _, x := range src.Exemptions {
		exempted = append(exempted, x.Stack)
	}
	if len(rules) > 0 {
		lifted = append(lifted, "the rules "+listSome(rules))
	}
	if e.restricts() {
		lifted = append(lifted, "the restricted set")
	}
	if len(src.Teams.Sources) > 0 {
		lifted = append(lifted, "all limits of the sources "+listSome(slices.Collect(maps.Keys(src.Teams.Sources))))
	}
	if !src.Node.IsZero() {
		lifted = append(lifted, "the checks of "+ImagesFile+" and "+RuntimeFile)
	}
	if strictness[e.floor("")] > strictness[e.opts.Level] {
		lifted = append(lifted, "the level "+string(e.floor("")))
	}
	var effects []string
	if len(lifted) > 0 {
		effects = append(effects, "lifts "+strings.Join(lifted, "; "))
	}
	if exempted = append(exempted, slices.Collect(maps.Keys(src.Stacks))...); len(exempted) > 0 {
		effects = append(effects, "ends the exemptions and settings of "+listSome(exempted))
	}
	return strings.Join(effects, ", and ")
}

func listSome(names []string) string {
	return state.ListSome(slices.Compact(slices.Sorted(slices.Values(names))))
}

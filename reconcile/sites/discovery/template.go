package discovery

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// This file reads the literal parts of Traefik's Go templates. It runs none.

var (
	templateAction = regexp.MustCompile(`(?s)\{\{-?\s*(.*?)\s*-?\}\}`)
	silentAction   = regexp.MustCompile(`^(/\*|\$\w+\s*:?=|template\b)`)
)

// outputMark stands for the output of an action. Digits are valid as a key and as a value, in both YAML and TOML.
const outputMark = "90817263540"

// parseTemplate returns the settings with the first branch of each condition, and those with the other branches. What
// an action prints begins with [unknownValue]. A version that does not parse is empty.
func parseTemplate(name, text string) (versions []settings) {
	unmark := strings.NewReplacer(outputMark, unknownValue).Replace
	for _, takesElse := range []bool{false, true} {
		marked, _ := proxyrule.ParseFile(name, withoutActions(text, takesElse))
		version := settings{}
		for _, key := range state.Keys(marked) {
			version[unmark(key)] = unmark(marked[key])
		}
		versions = append(versions, version)
	}
	return versions
}

// withoutActions returns the text of a template with the first or last branch of each condition, and each loop once.
func withoutActions(text string, takesElse bool) string {
	var outputs []string      // equal actions get equal marks
	open := [][][]byte{{nil}} // the branches of each action that has not ended
	write := func(part string) {
		branches := open[len(open)-1]
		branches[len(branches)-1] = append(branches[len(branches)-1], part...)
	}
	literals := templateAction.Split(text, -1)
	for i, m := range templateAction.FindAllStringSubmatch(text, -1) {
		write(literals[i])
		keyword, _, _ := strings.Cut(m[1], " ")
		last := len(open) - 1
		switch {
		case slices.Contains([]string{"if", "range", "with", "block", "define"}, keyword):
			open = append(open, [][]byte{nil})
		case keyword == "else":
			open[last] = append(open[last], nil)
		case keyword == "end" && last > 0:
			branch := open[last][count(takesElse)*(len(open[last])-1)]
			open = open[:last]
			write(string(branch))
		case keyword != "end" && !silentAction.MatchString(m[1]):
			outputs = append(outputs, m[1])
			write(outputMark + strconv.Itoa(slices.Index(outputs, m[1])))
		}
	}
	write(literals[len(literals)-1])
	return string(slices.Concat(slices.Concat(open...)...))
}

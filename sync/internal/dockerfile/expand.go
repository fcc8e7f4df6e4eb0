package dockerfile

import (
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// patternForm matches the substitutions that BuildKit has and Compose lacks: #, ##, %, %%, / and //.
var patternForm = regexp.MustCompile(`\$\{(\w+)(##?|%%?|//?)((?:\$\{\w+\}|[^{}])*)\}`)

// patternRegexps has a regular expression for each operator, in which P stands for the pattern, and whose two groups
// are what stays of the value.
var patternRegexps = map[string]string{
	"#": `^()P(.*)`, "##": `^()P(.*)`, "%": `^(.*)P()$`, "%%": `^(.*?)P()$`, "/": `^(.*?)P(.*)`, "//": `()P()`,
}

// expand substitutes the variables of a word. What it cannot read keeps its dollar sign.
func expand(word string, args map[string]string) string {
	word = patternForm.ReplaceAllStringFunc(shortenArg(unquote.Replace(word)), func(form string) string {
		m := patternForm.FindStringSubmatch(form)
		pattern, replacement := strings.ReplaceAll(expand(m[3], args), `\/`, "\x00"), ""
		if m[2][0] == '/' {
			pattern, replacement, _ = strings.Cut(pattern, "/")
		}
		star := ".*"
		if m[2] == "#" {
			star = ".*?"
		}
		pattern = strings.NewReplacer(`\*`, star, `\?`, ".", "\x00", "/").Replace(regexp.QuoteMeta(pattern))
		re, err := regexp.Compile(strings.Replace(patternRegexps[m[2]], "P", pattern, 1))
		if err != nil {
			return form
		}
		return shortenArg(re.ReplaceAllString(shortenArg(args[m[1]]), "${1}"+strings.ReplaceAll(replacement, "\x00", "/")+"${2}"))
	})
	if text, err := variables.New(args).Expand(word, manifest.Pos{}); err == nil {
		return shortenArg(text)
	}
	return shortenArg(word)
}

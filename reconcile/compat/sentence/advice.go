package sentence

import (
	"regexp"
	"strings"
)

// adviceStart matches a clause that tells the reader what to do.
var adviceStart = regexp.MustCompile("^(: (push a fix|check its|contact an)|[;.] (`gitopsctl |(?i:add|bring|change|" +
	"check|choose|commit|contact|correct|create|declare|define|delete|did you mean|enable|fix|free|give|if|increase|" +
	"install|join|look|lower|make|mount|move|omit|pass|push|put|raise|remove|rename|replace|restart it|restore|retry|" +
	"review|run|see|set|specify|split|start|stop|to|try|upgrade|usage:|use|wait|write)[ ,]))")

// Advice returns the end of a message from its first instruction outside of parentheses and quotes, or "". It serves
// text that does not declare its next step: reasons from before log format 8, errors, and problems of files.
func Advice(message string) string {
	depth, quote := 0, rune(0)
	for i, r := range message {
		switch {
		case r == quote:
			quote = 0
		case quote != 0:
		case r == '`', r == '"':
			quote = r
		case r == '(':
			depth++
		case r == ')':
			depth = max(0, depth-1)
		case depth == 0 && strings.ContainsRune(";.:", r) && adviceStart.MatchString(message[i:]):
			return message[i+len("; "):]
		}
	}
	return ""
}

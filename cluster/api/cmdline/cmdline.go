// Package cmdline turns stored settings back into the gitopsctl command that saves them.
//
// Such a command replaces all settings. So advice to run it again must repeat every flag, and its result must name
// the flags that it dropped. Only admins may read either.
package cmdline

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Command has the flags that differ from their defaults, with placeholders for credentials.
type Command struct {
	words []string
	flags []flag
}

type flag struct {
	name, value  string
	isRepeatable bool
}

func (f flag) String() string {
	if f.value == "" {
		return "--" + f.name
	}
	return "--" + f.name + " " + manifest.ShellWord(f.value)
}

// String returns the command for a shell.
func (c Command) String() string {
	words := []string{"gitopsctl"}
	for _, word := range c.words {
		words = append(words, manifest.ShellWord(word))
	}
	for _, f := range c.flags {
		words = append(words, f.String())
	}
	return strings.Join(words, " ")
}

// WarnOfDropped adds the flags of old that next lacks to a result. A flag that gets another value is not dropped,
// unless it is repeatable. Call it after the commit, whose event viewers can read.
func WarnOfDropped(result api.Result, old, next Command) api.Result {
	var dropped []string
	for _, f := range old.flags {
		replaces := func(other flag) bool { return other.name == f.name && (!f.isRepeatable || other.value == f.value) }
		if !slices.ContainsFunc(next.flags, replaces) {
			dropped = append(dropped, f.String())
		}
	}
	if len(dropped) > 0 {
		result.Message += fmt.Sprintf("; warning: this dropped `%s`; to keep a flag, repeat the command with it",
			strings.Join(dropped, " "))
	}
	return result
}

func (c *Command) addIf(isSet bool, name, value string) {
	if isSet {
		c.flags = append(c.flags, flag{name: name, value: value})
	}
}

func (c *Command) addText(name, value, byDefault string) {
	c.addIf(value != "" && value != byDefault, name, value)
}

func (c *Command) addDuration(name string, value manifest.Duration, byDefault time.Duration) {
	c.addIf(value.Std() != byDefault, name, value.String())
}

func (c *Command) addFile(name, content string) { c.addIf(content != "", name, "FILE") }

func (c *Command) addEach(name string, values ...string) {
	for _, value := range values {
		c.flags = append(c.flags, flag{name: name, value: value, isRepeatable: true})
	}
}

package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// composeFlags are the options of docker compose run and exec that gitopsctl lacks. Those without advice need no effect.
var composeFlags = []struct {
	name, shorthand string
	hasValue        bool
	advice          string
}{
	{"volume", "v", true, "use a pipe or `gitopsctl cp`, or declare the mount in Git on a service with profiles: [tools]"},
	{"publish", "p", true, portsAdvice},
	{"service-ports", "P", false, portsAdvice},
	{"use-aliases", "", false, "declare a job in Git, and start it with `gitopsctl job run`"},
	{"name", "", true, "omit it, and use the name that -d prints"},
	{"label", "l", true, "omit it, because a one-off task has no labels"},
	{"build", "", false, "push the change, and run `gitopsctl sync --wait` first"},
	{"pull", "", true, "run `gitopsctl refresh STACK/SERVICE` first"},
	{"env-from-file", "", true, "use -e, or declare env_file in Git"},
	{"privileged", "", false, declareAdvice},
	{"cap-add", "", true, declareAdvice},
	{"cap-drop", "", true, declareAdvice},
	{"index", "", true, "name the replica, as in shop/web.2"},
	{"profile", "", true, ""},
	{"quiet-pull", "", false, ""},
	{"remove-orphans", "", false, ""},
}

const (
	portsAdvice   = "declare the ports in Git on a job, and start it with `gitopsctl job run`"
	declareAdvice = "declare it in Git on a service with profiles: [tools], and run that"
)

func (o *execOptions) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.SetInterspersed(false)
	f.BoolVarP(&o.stdin, "interactive", "i", false, "forward standard input (implied by -t and -T)")
	f.BoolVarP(&o.req.TTY, "tty", "t", false, "allocate a terminal (default: if input and output are one)")
	f.BoolVarP(&o.noTTY, "no-tty", "T", false, "forward standard input without a terminal")
	f.BoolVar(&o.noTTY, "no-TTY", false, "the spelling of older versions of Docker Compose")
	f.Lookup("no-TTY").Hidden = true
	f.BoolVarP(&o.req.Detach, "detach", "d", false, "start the command, and print the name of its log")
	f.StringVarP(&o.req.User, "user", "u", "", "run as this `user` or UID (default: the container's user)")
	f.StringVarP(&o.req.WorkingDir, "workdir", "w", "", "run in this `directory`")
	f.StringArrayVarP(&o.req.Env, "env", "e", nil, "set a variable as `KEY=VALUE`, or pass on your own KEY (repeatable)")
	for _, flag := range composeFlags {
		const usage = "an option of Docker Compose"
		if flag.hasValue {
			f.StringP(flag.name, flag.shorthand, "", usage)
		} else {
			f.BoolP(flag.name, flag.shorthand, false, usage)
		}
		f.Lookup(flag.name).Hidden = true
	}
}

// trailingFlag matches the flags that run has always accepted after the service.
var trailingFlag = regexp.MustCompile(`^(-[it]+|-[it]*[euo].*|` +
	`--(interactive|tty|user|workdir|env|entrypoint|rm|context|socket|timeout|output|request-id|consistent|no-color)(=.*)?)$`)

// beginsWithOwnFlags reports whether the words after the target begin with flags of gitopsctl. Docker Compose would pass
// them to the entrypoint.
func (c *cli) beginsWithOwnFlags(words []string, isRun bool) bool {
	switch {
	case len(words) == 0 || words[0] == "--" || !strings.HasPrefix(words[0], "-"):
		return false
	case !isRun || slices.Contains(words, "--"):
		return true
	case trailingFlag.MatchString(words[0]):
		c.note("warning: gitopsctl takes the options after the service as its own; put -- before those of the command")
		return true
	}
	return false
}

// resolveExecFlags validates the flags, and derives the terminal, the input and the variables from them.
func (c *cli) resolveExecFlags(cmd *cobra.Command, o *execOptions) error {
	isSet := cmd.Flags().Changed
	for _, flag := range composeFlags {
		if isSet(flag.name) && flag.advice != "" {
			return fmt.Errorf("--%s is not supported; %s", flag.name, flag.advice)
		}
	}
	if !isSet("interactive") {
		o.stdin = o.req.Run || o.noTTY || c.inTTY && c.outTTY
		o.ignoresInput = !o.stdin || o.req.Detach
	}
	switch {
	case o.req.TTY && o.noTTY:
		return errors.New("-t and -T contradict each other; omit one")
	case o.req.Detach:
		o.stdin = false
		o.req.TTY = false
	case o.req.TTY && !c.inTTY:
		return errNoTerminal
	case o.stdin && !o.noTTY && !isSet("tty"):
		o.req.TTY = c.inTTY && c.outTTY
	}
	if isSet("entrypoint") {
		o.req.Entrypoint = new(cmd.Flag("entrypoint").Value.String())
	}
	var env []string
	for _, variable := range o.req.Env {
		if value, isInShell := os.LookupEnv(variable); isInShell {
			variable += "=" + value
		} else if variable != "" && !strings.Contains(variable, "=") {
			c.note("warning: -e %s passes no value, because it is not set here; sudo needs --preserve-env=%[1]s", variable)
			continue
		}
		env = append(env, variable)
	}
	o.req.Env = env
	_, err := o.req.Overrides()
	return err
}

// hasWaitingInput reports whether standard input is a file or pipe with data. It reads nothing.
func (c *cli) hasWaitingInput() bool {
	file, info := c.inputFile()
	switch {
	case info == nil || info.Mode()&os.ModeCharDevice != 0:
		return false
	case info.Mode().IsRegular():
		return info.Size() > 0
	}
	return hasPipedData(file)
}

// isInputNull reports whether standard input is the null device, which nohup opens so that reads fail.
func (c *cli) isInputNull() bool {
	_, info := c.inputFile()
	null, err := os.Stat(os.DevNull)
	return err == nil && info != nil && !c.inTTY && info.Mode()&os.ModeCharDevice != 0 && os.SameFile(info, null)
}

func (c *cli) inputFile() (*os.File, os.FileInfo) {
	file, _ := c.in.(*os.File)
	info, _ := file.Stat() // nil for any other reader
	return file, info
}

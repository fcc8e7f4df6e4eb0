package operate

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file guesses from command lines whether a one-off task would be a second copy of a service on its data.

// OneOffImage is what a node knows about the image of a one-off task.
type OneOffImage struct {
	// ProcessOf merges the entrypoint and command of a container with those of the image.
	ProcessOf func(*manifest.Container) (entrypoint, command []string)
	Volumes   []string
}

// CheckOneOffProcess refuses a command line, with its entrypoint, that would be a second copy of a service: the task's
// own, or one with the same image and data.
func CheckOneOffProcess(v *state.View, t *state.Task, image OneOffImage, line []string) error {
	spec := v.ServiceSpec(t.Spec)
	stored := data.Stored(v, data.StackOfTask(v, t), spec, map[string][]string{t.Service: image.Volumes})
	if len(stored) == 0 {
		return nil
	}
	_, imageCommand := image.ProcessOf(&manifest.Container{})
	for _, user := range findDataUsers(v, t, stored) {
		own := process{imageCommand: imageCommand, isRunning: user.isRunning}
		own.entrypoint, own.command = image.ProcessOf(user.spec.Main())
		if !user.spec.ShareData && own.isStartedBy(line) {
			return fmt.Errorf("it may be a second copy of %s on its data in %s; run `gitopsctl stop %[1]s` first, "+
				"or add --force if the command leaves the data alone", user.key, stored[0].Target)
		}
	}
	return nil
}

// dataUser is a version of a service that uses the data of a one-off task, or may start to.
type dataUser struct {
	key       string
	spec      *manifest.Service
	isRunning bool
}

func findDataUsers(v *state.View, t *state.Task, stored []data.Mount) (users []dataUser) {
	spec := v.ServiceSpec(t.Spec)
	target := v.ServiceSpec(lookup.Service(v, t.Key()).Target)
	_, isStopped := state.Holds.Get(v, holdNameOf(t))
	isScaledToZero := target.Replicas == 0 && !target.IsGlobal() && target.Autoscale == nil
	if isIdle := (target.Job() || isScaledToZero) && !hasLiveTask(v, t.Key()); !isStopped && !isIdle {
		declared := *spec
		declared.ShareData = target.ShareData
		users = append(users, dataUser{key: t.Key(), spec: &declared})
	}
	isShared := func(m data.Mount) bool { return !m.IsPerSlot() && slices.ContainsFunc(stored, m.Overlaps) }
	for id, e := range v.Tasks.All() {
		other := &e.Value
		report, _ := v.Reports.Get(id)
		otherSpec := v.FindSpec(other.Spec)
		if other.Node != t.Node || converge.IsOneOff(other) || report.Value.HasEnded() || otherSpec == nil {
			continue
		}
		isTwin := data.RepositoryOf(otherSpec) == data.RepositoryOf(spec) &&
			slices.ContainsFunc(data.Mounts(data.StackOfTask(v, other), otherSpec, nil), isShared)
		if other.Key() == t.Key() || isTwin {
			users = append(users, dataUser{other.Key(), otherSpec, report.Value.Running()})
		}
	}
	return users
}

var (
	shell       = regexp.MustCompile(`^(a|ba|da)?sh$`)
	interpreter = regexp.MustCompile(`^(python[\d.]*|node|ruby|perl)$`)
	// wrapper matches a word before the program, and wrapperWithArgument one that takes another word with it.
	wrapper             = regexp.MustCompile(`^(\w+=.*|--|(.*/)?(exec|env|nohup|tini|dumb-init|[\w-]*entrypoint[\w.-]*))$`)
	wrapperWithArgument = regexp.MustCompile(`^(gosu|su-exec|s6-setuidgid|timeout)$`)
	scriptArgument      = regexp.MustCompile(`\$\{?[@*\d]`)
	scriptStep          = regexp.MustCompile(`&&|[;\n]`)
	configFile          = regexp.MustCompile(`\.(conf|cfg|cnf|ini|toml|ya?ml)$`)
	redirection         = regexp.MustCompile(`\d?>&\d`)
)

// process is how a service starts.
type process struct {
	entrypoint, command []string
	imageCommand        []string
	isRunning           bool
}

// isStartedBy reports whether a command line starts the service's program, possibly with other options.
func (p process) isStartedBy(line []string) bool {
	if slices.Equal(line, slices.Concat(p.entrypoint, p.command)) {
		return true
	}
	if arguments, usesEntrypoint := cutCommand(line, p.entrypoint); usesEntrypoint {
		return p.isStartedWith(arguments)
	}
	return p.isProgramOf(line)
}

// isStartedWith reports whether the entrypoint starts the service's program when it gets these arguments.
func (p process) isStartedWith(arguments []string) bool {
	script, isScript := scriptOf(p.entrypoint)
	switch {
	case isScript && !scriptArgument.MatchString(script), len(arguments) == 0:
		return true
	case len(arguments) == 1 && isInquiry(arguments[0]):
		return false
	case isOption(arguments[0]) && !isPrompt(p.entrypoint): // meant for its own program
		return true
	case len(p.command) == 0:
		// The entrypoint alone is the service, and may ignore its arguments, or run them beside it as s6-overlay does.
		// A subcommand is allowed only where it may be what the service needs in order to start.
		return p.isRunning || len(p.entrypoint) > 1
	}
	return p.isProgramOf(arguments) || p.isProgramOf(slices.Concat(p.entrypoint, arguments))
}

// isProgramOf reports whether a command or one step of its script names the service's program.
func (p process) isProgramOf(command []string) bool {
	own := slices.Concat(stepsOf(slices.Concat(p.entrypoint, p.command), true), stepsOf(p.command, true))
	if len(p.command) > 0 && isOption(p.command[0]) {
		own = append(own, p.imageCommand)
	}
	for _, step := range stepsOf(command, false) {
		if slices.ContainsFunc(own, func(lasting []string) bool { return isSameProgram(lasting, step) }) {
			return true
		}
	}
	return false
}

func isOption(word string) bool  { return strings.HasPrefix(word, "-") }
func isInquiry(word string) bool { return word == "--version" || word == "--help" }

// isPrompt reports whether a command is a shell or an interpreter without arguments.
func isPrompt(command []string) bool {
	return len(command) == 1 && (shell.MatchString(path.Base(command[0])) || interpreter.MatchString(path.Base(command[0])))
}

// cutCommand returns what follows a prefix of a command. The directory of the program does not matter.
func cutCommand(command, prefix []string) (rest []string, isFound bool) {
	if len(prefix) == 0 || len(command) < len(prefix) || path.Base(command[0]) != path.Base(prefix[0]) {
		return nil, false
	}
	return command[len(prefix):], slices.Equal(command[1:len(prefix)], prefix[1:])
}

// scriptOf returns the script of a command such as `sh -e -c SCRIPT`.
func scriptOf(command []string) (script string, isScript bool) {
	if command = unwrap(command); len(command) == 0 || !shell.MatchString(path.Base(command[0])) {
		return "", false
	}
	for i := 1; i+1 < len(command); i++ {
		if isOption(command[i]) && strings.Contains(command[i], "c") {
			return command[i+1], true
		}
	}
	return "", false
}

// unwrap removes the words before the program of a command.
func unwrap(command []string) []string {
	for len(command) > 1 {
		switch {
		case wrapper.MatchString(command[0]):
			command = command[1:]
		case wrapperWithArgument.MatchString(path.Base(command[0])):
			command = command[2:]
		default:
			return command
		}
	}
	return command
}

// stepsOf returns the commands of a shell script, or else the command itself. With onlyLasting, it omits those that
// prepare the start, such as a migration.
func stepsOf(command []string, onlyLasting bool) (steps [][]string) {
	script, isScript := scriptOf(command)
	if !isScript {
		return [][]string{unwrap(command)}
	}
	lines := scriptStep.Split(strings.Trim(redirection.ReplaceAllString(script, ""), "; \n"), -1)
	for i, line := range lines {
		isLasting := i == len(lines)-1 || strings.Contains(line, "&") || strings.Contains(line, "exec ")
		if onlyLasting && !isLasting {
			continue
		}
		for step := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == '&' || r == '|' }) {
			if words := unwrap(strings.Fields(step)); len(words) > 0 && !scriptArgument.MatchString(words[0]) {
				steps = append(steps, words)
			}
		}
	}
	return steps
}

func isSameProgram(own, command []string) bool {
	if len(command) == 2 && isInquiry(command[1]) || isPrompt(command) || isPrompt(own) {
		return false
	}
	a, b := programOf(own), programOf(command)
	common := min(len(a), len(b))
	return common > 0 && slices.Equal(a[:common], b[:common])
}

// programOf returns the words of a command before its first option or configuration file. For an interpreter, they
// include the module or the code that it runs.
func programOf(command []string) []string {
	if len(command) > 2 && interpreter.MatchString(path.Base(command[0])) {
		arguments := slices.DeleteFunc(slices.Clone(command[1:]), func(word string) bool { return word == "-u" })
		if len(arguments) > 1 && slices.Contains([]string{"-c", "-e", "-m"}, arguments[0]) {
			arguments = arguments[1:]
		}
		command = append(command[:1:1], arguments...)
	}
	var words []string
	for _, word := range command {
		if isOption(word) || configFile.MatchString(word) {
			break
		}
		words = append(words, strings.TrimSuffix(path.Base(word), ".py"))
	}
	return words
}

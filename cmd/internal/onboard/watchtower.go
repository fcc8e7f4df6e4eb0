package onboard

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file turns the settings of Watchtower into an image update rule that updates no more than it did.

const updatesText = `
# This replaces Watchtower, which cannot update tasks; remove its service. Updates are
# written to Git, so the source needs credentials that can push.
imageUpdates:
  - all: true
`

var (
	// sixFieldCron matches Watchtower's schedules, which begin with the second.
	sixFieldCron  = regexp.MustCompile(`^\d+((?: [\d*,/-]+){3}(?: [\w*,/-]+){2})$`)
	containerName = regexp.MustCompile(`^\w[\w.-]*$`)
	// switches are Watchtower's flags without a value.
	switches = regexp.MustCompile(`^(-[cdmeRS]+|--(cleanup|debug|trace|monitor-only|label-\S+|no-\S+|include-\S+|run-once|` +
		`revive-stopped|remove-volumes|rolling-restart|enable-\S+|http-api-(update|metrics|periodic-polls)|tlsverify))$`)
)

// watchtower has the options of an updater by their long flags, and the containers that it is limited to.
type watchtower struct {
	options map[string]string
	names   []string
}

func readWatchtower(c *manifest.Container) watchtower {
	w := watchtower{options: map[string]string{}}
	for name, value := range c.Env {
		if option, ok := strings.CutPrefix(name, "WATCHTOWER_"); ok {
			w.options[strings.ReplaceAll(strings.ToLower(option), "_", "-")] = value
		}
	}
	long := map[string]string{"s": "schedule", "m": "monitor-only", "e": "label-enable", "x": "disable-containers"}
	for args := *cmp.Or(c.Command, &[]string{}); len(args) > 0; args = args[1:] {
		flag, value, hasValue := strings.Cut(args[0], "=")
		switch {
		case !strings.HasPrefix(flag, "-"):
			w.names = append(w.names, args[0])
			continue
		case !hasValue && (switches.MatchString(flag) || len(args) == 1):
			value = "true"
		case !hasValue:
			value, args = args[1], args[1:]
		}
		if option, isLong := strings.CutPrefix(flag, "--"); isLong {
			w.options[option] = value
		} else {
			for _, letter := range flag[1:] {
				w.options[long[string(letter)]] = value
			}
		}
	}
	return w
}

// isOn also reports true for a value that is unknown here.
func (w watchtower) isOn(option string) bool {
	isOn, err := strconv.ParseBool(w.options[option])
	return w.options[option] != "" && (isOn || err != nil)
}

func (w watchtower) disabled() []string {
	return strings.Fields(strings.ReplaceAll(w.options["disable-containers"], ",", " "))
}

func (w watchtower) updates(stack string, c *manifest.Container) bool {
	isOwn := func(name string) bool {
		return slices.Contains([]string{c.ContainerName, stack + "-" + c.Name + "-1", stack + "_" + c.Name + "_1"}, name)
	}
	isLabeled, _ := strconv.ParseBool(c.Labels["com.centurylinklabs.watchtower.enable"])
	return (isLabeled || !w.isOn("label-enable")) && !slices.ContainsFunc(w.disabled(), isOwn) &&
		(len(w.names) == 0 || slices.ContainsFunc(w.names, isOwn))
}

// proposeUpdates returns the text for gitops.yaml, or "" if no stack runs an updater.
func proposeUpdates(stacks []compose.StackSurvey) string {
	var updaters []watchtower
	for i := range stacks {
		for c := range containersOf(&stacks[i]) {
			if compose.IsImageUpdater(c.Image) {
				updaters = append(updaters, readWatchtower(c))
			}
		}
	}
	if len(updaters) == 0 {
		return ""
	}
	w, schedule := updaters[0], "0 4 * * *"
	if fields := sixFieldCron.FindStringSubmatch(w.options["schedule"]); fields != nil {
		schedule = fields[1][1:]
	}
	if schedule[0] == '*' { // that would be an alias
		schedule = strconv.Quote(schedule)
	}
	text := updatesText + "    schedule: " + schedule + "\n"
	isPattern := func(name string) bool { return !containerName.MatchString(name) }
	switch {
	case w.isOn("monitor-only"):
	case len(updaters) > 1 || w.options["scope"] != "" || slices.ContainsFunc(w.disabled(), isPattern):
		text += "    # Watchtower updated only some containers. List the others under exclude, and then enable this:\n" +
			"    # automerge: [digest, patch]\n"
	default:
		text += "    automerge: [digest, patch]\n"
	}
	var excluded []string
	for i := range stacks {
		for c := range containersOf(&stacks[i]) {
			if !w.updates(stacks[i].Name, c) && !compose.IsImageUpdater(c.Image) {
				excluded = append(excluded, stacks[i].Name+"/"+c.Name)
			}
		}
	}
	if len(excluded) > 0 {
		text += fmt.Sprintf("    # Watchtower did not update these.\n    exclude: [%s]\n", yamlList(excluded...))
	}
	return text
}

package onboard

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file turns the settings of Watchtower into an image update rule that updates no more than it did.

const updatesText = `
# This replaces Watchtower, which cannot update tasks; remove its service. Updates are
# written to Git, so the source needs credentials that can push.
imageUpdates:
  - all: true
`

const secondsPerDay = 24 * 60 * 60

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
	options  map[string]string
	names    []string
	timeZone string
}

func readWatchtower(c *manifest.Container) watchtower {
	w := watchtower{options: map[string]string{}, timeZone: c.Env["TZ"]}
	for name, value := range c.Env {
		if option, ok := strings.CutPrefix(name, "WATCHTOWER_"); ok {
			w.options[strings.ReplaceAll(strings.ToLower(option), "_", "-")] = value
		}
	}
	long := map[string]string{
		"s": "schedule", "m": "monitor-only", "e": "label-enable", "x": "disable-containers", "R": "run-once", "i": "interval",
	}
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

// updatesUnattended reports whether it pulled images and replaced containers on a schedule.
func (w watchtower) updatesUnattended() bool {
	awaitsRequests := w.isOn("http-api-update") && !w.isOn("http-api-periodic-polls")
	return !awaitsRequests && !slices.ContainsFunc([]string{"monitor-only", "run-once", "no-restart", "no-pull"}, w.isOn)
}

// scheduleText returns the rule's keys schedule and timezone.
func (w watchtower) scheduleText() (text string) {
	schedule := "0 4 * * *"
	own := strings.ReplaceAll(strings.Trim(w.options["schedule"], `"'`), "?", "*")
	if fields := sixFieldCron.FindStringSubmatch(own); fields != nil {
		own = fields[1][1:]
	} else if fields := sixFieldCron.FindStringSubmatch(own + " *"); fields != nil { // the day of the week is optional
		own = fields[1][1:]
	}
	seconds, _ := strconv.Atoi(cmp.Or(w.options["interval"], w.options["poll-interval"]))
	switch {
	case own != "" && cron.Check(own, "") == nil:
		schedule = own
	case own != "" || seconds > secondsPerDay:
		text = "    # Watchtower's schedule could not be converted. Check this one:\n"
	}
	if strings.ContainsAny(schedule[:1], "*@") { // YAML reserves these
		schedule = strconv.Quote(schedule)
	}
	text += "    schedule: " + schedule + "\n"
	switch {
	case w.timeZone == "":
	case cron.Check("@daily", w.timeZone) == nil:
		text += "    timezone: " + yamlList(w.timeZone) + "\n"
	default:
		text += "    # Set timezone to Watchtower's TZ. The default is UTC.\n"
	}
	return text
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
	w := updaters[0]
	text := updatesText + w.scheduleText()
	isPattern := func(name string) bool { return !containerName.MatchString(name) }
	switch {
	case !w.updatesUnattended():
		text += "    # Watchtower replaced no container by itself, so each update waits for your review.\n"
	case len(updaters) > 1 || w.options["scope"] != "" || slices.ContainsFunc(w.disabled(), isPattern):
		text += "    # Watchtower updated only some containers. List the others under exclude, and then enable this:\n" +
			"    # automerge: [digest]\n"
	default:
		text += "    automerge: [digest]\n"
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

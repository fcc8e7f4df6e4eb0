package main

import (
	"regexp"
	"strings"
	"testing"
	"time"
)

// outputOf runs a command that needs no daemon.
func outputOf(t *testing.T, args ...string) (string, int) {
	var out strings.Builder
	code := run(t.Context(), args, environment{
		in: strings.NewReader(""), out: &out, err: &out, getenv: func(string) string { return "" }, now: time.Now,
	})
	return out.String(), code
}

func TestOverviewIsShortAndComplete(t *testing.T) {
	short, _ := outputOf(t, "--help")
	long, _ := outputOf(t, "--help-all")
	if n := strings.Count(short, "\n"); n > 60 {
		t.Errorf("the help has %d lines", n)
	}
	if first := strings.Split(short, "\n\n")[1]; !strings.HasPrefix(first, "Daily") || strings.Count(first, "\n") != 9 {
		t.Errorf("the help opens with:\n%s", first)
	}
	for _, cmd := range newRoot().Commands() {
		isNamed := regexp.MustCompile(` ` + cmd.Name() + `(,|\n|  )`).MatchString(short)
		if !cmd.Hidden && (!isNamed || !strings.Contains(long, cmd.Short)) {
			t.Errorf("the help lacks %s", cmd.Name())
		}
	}
}

func TestDockerVerbsSuggestCommandsThatExist(t *testing.T) {
	for verb, advice := range dockerVerbs {
		for _, args := range [][]string{{verb}, {verb, "-d", "shop"}, {verb, "--force", "shop"}} {
			if out, code := outputOf(t, args...); code != exitError || !strings.Contains(out, advice) {
				t.Errorf("%v: exit code %d: %s", args, code, out)
			}
		}
		for _, m := range regexp.MustCompile("`gitopsctl ([^`]*)`").FindAllStringSubmatch(advice, -1) {
			cmd, args, err := newRoot().Find(strings.Fields(m[1]))
			if err != nil || cmd.HasSubCommands() || cmd.ParseFlags(args) != nil {
				t.Errorf("%s suggests %s", verb, m[0])
			}
		}
	}
}

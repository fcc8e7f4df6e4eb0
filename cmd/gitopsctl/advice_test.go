package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	advisedCommand = regexp.MustCompile("`gitopsctl\\s+([^`]*)`")
	placeholder    = regexp.MustCompile(`^\[?[A-Z][A-Z/]+\]?$`)
	// nextStep matches the next step of a concern, with its continuation lines.
	nextStep = regexp.MustCompile(`(?m)^  next: .*(\n {11}.*)*`)
)

// choices lists, by command, the placeholders for values that only the user knows.
var choices = map[string][]string{
	"gitopsctl volume choose":  {"NODE"},
	"gitopsctl volume move":    {"NODE"},
	"gitopsctl network enable": {"CIDR"},
	"gitopsctl plan":           {"BRANCH"},
}

// checkAdvice returns the commands in a text that cannot be pasted, and how many commands it has.
func checkAdvice(text string) (problems []error, count int) {
	for _, match := range advisedCommand.FindAllStringSubmatch(text, -1) {
		count++
		if err := checkCommand(strings.Fields(match[1])); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", match[0], err))
		}
	}
	return problems, count
}

func checkCommand(words []string) error {
	c := &cli{environment: environment{getenv: func(string) string { return "" }}}
	cmd, args, err := c.root().Find(words)
	if err != nil {
		return err
	}
	if cmd.HasSubCommands() && len(args) > 0 || !cmd.Runnable() {
		return fmt.Errorf("%s needs a subcommand", cmd.CommandPath())
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	for _, word := range args {
		if placeholder.MatchString(word) && !slices.Contains(choices[cmd.CommandPath()], word) {
			return fmt.Errorf("%s is a placeholder", word)
		}
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

// Every command in the recorded output of the scenarios can be pasted. The scripts check their own next steps.
func TestAdviceOfScenarios(t *testing.T) {
	total := 0
	for _, root := range []string{
		"accept/testdata", "data/testdata", "sites/testdata", "volumes/testdata", "decide/testdata", "decide/moves_test.golden",
	} {
		err := filepath.WalkDir(filepath.Join("../../reconcile", root), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			data, err := os.ReadFile(path)
			for line := range strings.Lines(string(data)) {
				if strings.HasPrefix(line, "#") {
					continue
				}
				problems, count := checkAdvice(line)
				total += count
				for _, problem := range problems {
					t.Errorf("%s: %v", path, problem)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if total < 50 {
		t.Errorf("found only %d commands", total)
	}
}

func TestCheckAdvice(t *testing.T) {
	for command, wantsError := range map[string]bool{
		"retry shop --wait": false, "volume move data NODE": false,
		"explain RULE": true, "logs STACK/SERVICE": true, "retry": true, "retry shop --now": true, "redo shop": true,
		"volume shrink data": true,
	} {
		if problems, _ := checkAdvice("run `gitopsctl " + command + "`"); len(problems) > 0 != wantsError {
			t.Errorf("%s: got %v", command, problems)
		}
	}
}

package main

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestHelpListsEachFlagOnceInAGroup(t *testing.T) {
	for _, name := range []string{"run", "install", "check"} {
		var out strings.Builder
		root := command("test")
		root.SetOut(&out)
		root.SetArgs([]string{name, "--help"})
		cmd, err := root.ExecuteC()
		if err != nil {
			t.Fatal(err)
		}
		_, help, _ := strings.Cut(out.String(), "\nFlags:\n")
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			n := strings.Count(help, "\n      --"+f.Name+" ") + strings.Count(help, "-"+f.Shorthand+", --"+f.Name+" ")
			if strings.HasPrefix(help, "      --"+f.Name+" ") {
				n++
			}
			if n != 1 && !f.Hidden {
				t.Errorf("%s lists --%s %d times", name, f.Name, n)
			}
		})
		if own, _, _ := strings.Cut(help, "\nGit source:\n"); name == "run" && strings.Count(own, "\n") != 1 {
			t.Errorf("add these flags, except --help, to flagGroups:\n%s", own)
		}
	}
}

package usage

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// plainSwitch hides the method by which pflag would print [=true|false] after a flag.
type plainSwitch struct{ pflag.Value }

// ShortenSwitches makes the help of all commands list their boolean flags by name alone.
func ShortenSwitches(root *cobra.Command) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		for _, flags := range []*pflag.FlagSet{cmd.LocalFlags(), cmd.InheritedFlags()} {
			flags.VisitAll(func(f *pflag.Flag) {
				if f.Value.Type() == "bool" {
					f.Value = plainSwitch{f.Value}
				}
			})
		}
		help(cmd, args)
	})
}

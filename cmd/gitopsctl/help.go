package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/reference"
	"github.com/gitopsd/gitopsd/cmd/internal/usage"
)

// commandGroup is a topic of the help. Its commands keep their order, so that one follows the one that it undoes.
type commandGroup struct {
	title    string
	commands []*cobra.Command
}

// commandGroups returns all commands, the daily ones first.
func (c *cli) commandGroups() []commandGroup {
	group := func(title string, commands ...*cobra.Command) commandGroup { return commandGroup{title, commands} }
	return []commandGroup{
		group("Daily commands", c.statusCmd(), c.logsCmd(), c.execCmd(), c.planCmd(), c.syncCmd(), c.diffCmd(),
			c.retryCmd(), c.rollbackCmd(), c.uiCmd()),
		group("Investigate", c.explainCmd(), c.psCmd(), c.topCmd(), c.incidentsCmd(), c.eventsCmd(), c.historyCmd(),
			c.inspectCmd(), c.siteCheckCmd(), c.getCmd(), c.auditCmd()),
		group("Local files", c.validateCmd(), c.renderCmd(), c.policyCmd(), c.scaleCmd(), c.setCmd()),
		group("Migrate", c.initCmd(), c.adoptCmd(), c.ejectCmd()),
		group("Follow Git", c.sourceCmd(), c.approveCmd(), c.suspendCmd(), c.resumeCmd(), c.unpinCmd()),
		group("Rollouts", c.rolloutCmd(), c.pauseCmd(), c.promoteCmd(), c.abortCmd()),
		group("Tasks", c.restartCmd(), c.stopCmd(), c.startCmd(), c.runCmd(), c.jobCmd(), c.attachCmd(),
			c.cpCmd(), c.portForwardCmd()),
		group("Secrets", c.secretCmd(), c.varCmd(), c.sopsCmd(), c.storeCmd(), c.identityCmd()),
		group("Images", c.imageCmd(), c.refreshCmd(), c.buildCmd(), c.registryCmd()),
		group("Data", c.volumeCmd(), c.standbyCmd(), c.failoverCmd()),
		group("Traffic", c.ingressCmd(), c.networkCmd(), c.addressCmd()),
		group("Capacity", c.usageCmd(), c.diskCmd(), c.recommendCmd()),
		group("Cluster", c.nodeCmd(), c.tokenCmd(), c.accessCmd(), c.notifyCmd(), c.hookCmd(), c.backupCmd(),
			c.rotateCmd()),
		group("This client", c.contextCmd(), c.versionCmd(), c.completionCmd()),
	}
}

// dockerVerbs say what to do instead of the commands of Docker and Compose that gitopsctl lacks.
var dockerVerbs = map[string]string{
	"up":      deployAdvice,
	"deploy":  deployAdvice,
	"apply":   deployAdvice,
	"create":  deployAdvice,
	"update":  deployAdvice,
	"down":    removeAdvice,
	"rm":      removeAdvice,
	"delete":  removeAdvice,
	"kill":    "run `gitopsctl stop STACK/SERVICE`, or `gitopsctl restart STACK/SERVICE`",
	"unpause": "`gitopsctl promote` continues a paused rollout, and `gitopsctl start` a stopped service",
	"pull":    "run `gitopsctl refresh STACK` to resolve its image tags again",
	"config":  "run `gitopsctl render` to print the stacks, or `gitopsctl validate` to check them",
	"ls":      "`gitopsctl status` lists the stacks, and `gitopsctl ps` their tasks",
	"stack":   "`gitopsctl status` lists the stacks; to deploy one, push it and run `gitopsctl sync --wait`",
	"service": "run `gitopsctl get services`",
	"port":    "`gitopsctl status STACK` lists the published ports",
	"images":  "run `gitopsctl image ls`",
	"volumes": "run `gitopsctl volume ls`",
	"stats":   "run `gitopsctl top`",
	"login":   "run `gitopsctl registry login`",
	"logout":  "run `gitopsctl registry logout`",
	"compose": deployAdvice,
	"system":  "`gitopsctl disk` shows what uses the space; unused images are removed automatically",
	"restore": "run `gitopsctl volume restore STACK`",
	"wait":    "run `gitopsctl sync STACK --wait`",
}

const (
	deployAdvice = "to deploy, push to Git and run `gitopsctl sync --wait`; `gitopsctl start` undoes a stop"
	removeAdvice = "run `gitopsctl stop STACK`; to remove a stack, delete its directory in Git"
)

// addCommands adds all commands to the root, with their help.
func (c *cli) addCommands(root *cobra.Command) {
	groups := c.commandGroups()
	for _, g := range groups {
		root.AddCommand(g.commands...)
	}
	root.AddCommand(reference.ManCommand())
	all := root.Flags().Bool("help-all", false, "describe every command")
	helpOfCommand := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd != root {
			helpOfCommand(cmd, args)
			return
		}
		fmt.Fprint(cmd.OutOrStdout(), overview(root, groups, *all))
	})
	foldHelp(root)
	addExamples(root)
	usage.Advise(root, dockerVerbs)
	usage.Tell(root)
	usage.ShortenSwitches(root)
}

// overview is the help of the root. Unless all is set, it describes only the first group and names the others.
func overview(root *cobra.Command, groups []commandGroup, all bool) string {
	var b strings.Builder
	intro, rest, _ := strings.Cut(root.Long, "\n\n")
	fmt.Fprintf(&b, "%s\n", intro)
	for i, g := range groups {
		if i == 0 || all {
			fmt.Fprintf(&b, "\n%s:\n", g.title)
			for _, cmd := range g.commands {
				fmt.Fprintf(&b, "  %-13s %s\n", cmd.Name(), cmd.Short)
			}
			continue
		}
		if i == 1 {
			b.WriteString("\nMore commands (--help-all describes them):\n")
		}
		var names []string
		for _, cmd := range g.commands {
			names = append(names, cmd.Name())
		}
		fmt.Fprintf(&b, "  %-13s %s\n", g.title, strings.Join(names, ", "))
	}
	fmt.Fprintf(&b, "\nExamples:\n%s\n\nFlags:\n%s\n%s\n", root.Example, root.LocalFlags().FlagUsagesWrapped(helpWidth), rest)
	return b.String()
}

// helpWidth is how wide help is, in letters.
const helpWidth = 96

// foldHelp breaks the lines of all long helps. Indented lines, empty ones, and those that begin with exit codes or an option stand by themselves.
func foldHelp(cmd *cobra.Command) {
	var lines []string
	for _, l := range strings.Split(cmd.Long, "\n") {
		n := len(lines) - 1
		apart := l == "" || strings.HasPrefix(l, " ") || strings.HasPrefix(l, "Exit codes") || strings.HasPrefix(l, "-")
		if n < 0 || apart || lines[n] == "" || strings.HasPrefix(lines[n], " ") {
			lines = append(lines, l)
		} else {
			lines[n] += " " + l
		}
	}
	for i, l := range lines {
		if !strings.HasPrefix(l, " ") {
			lines[i] = report.Wrap(l, helpWidth)
		}
	}
	cmd.Long = strings.Join(lines, "\n")
	for _, sub := range cmd.Commands() {
		foldHelp(sub)
	}
}

// addExamples gives a command group the first example of each subcommand, and a plain list
// command its two usual forms.
func addExamples(cmd *cobra.Command) {
	var lines []string
	for _, sub := range cmd.Commands() {
		addExamples(sub)
		first, _, _ := strings.Cut(sub.Example, "\n")
		lines = append(lines, first)
	}
	if cmd.Use == "ls" {
		lines = []string{"  " + cmd.CommandPath(), "  " + cmd.CommandPath() + " -o json"}
	}
	cmd.Example = cmp.Or(cmd.Example, strings.Join(lines, "\n"))
}

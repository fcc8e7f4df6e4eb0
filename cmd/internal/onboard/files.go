package onboard

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var (
	plainWord   = regexp.MustCompile(`^[\w./][\w./-]*$`)
	globPattern = regexp.MustCompile(`[*?[\\]`)
)

// yamlList formats strings as the elements of a flow sequence, or one as a scalar.
func yamlList(texts ...string) string {
	texts = slices.Clone(texts)
	for i, text := range texts {
		if !plainWord.MatchString(text) || strings.EqualFold(text, "null") {
			texts[i] = strconv.Quote(text)
		}
	}
	return strings.Join(texts, ", ")
}

// oneLine keeps a file name or message from ending the comment that quotes it.
func oneLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }), " ")
}

func settingsText(entries []compose.ProposedStack, otherFormats string) string {
	var b strings.Builder
	b.WriteString(`# Each directory with a Compose file is a stack, and only those that need settings are listed.
# A stack's name is part of its volume names, so choose it before the first deployment.

defaults:
  ## Back up all data each night, after: gitopsctl volume repository add offsite URL
` + backupProposal)
	if len(entries) > 0 || otherFormats != "" {
		b.WriteString("\nstacks:\n")
	}
	var excluded []string
	for _, e := range entries {
		indent := "  "
		if e.Disabled != "" {
			indent += "# "
			fmt.Fprintf(&b, "  ## Not enabled, because %s:\n", oneLine(e.Disabled))
			unused := cmp.Or(e.Exclude, path.Join(e.Path, e.Files[len(e.Files)-1]))
			excluded = append(excluded, globPattern.ReplaceAllString(unused, `\$0`))
		}
		if e.Path == "" { // it configures a stack that nodes: declares
			fmt.Fprintf(&b, "%s- name: %s\n", indent, yamlList(e.Name))
		} else {
			fmt.Fprintf(&b, "%s- path: %s\n", indent, yamlList(e.Path))
		}
		if e.Name != "" && e.Path != "" {
			fmt.Fprintf(&b, "%s  name: %s\n", indent, yamlList(e.Name))
		}
		if len(e.Files) > 0 {
			fmt.Fprintf(&b, "%s  files: [%s]\n", indent, yamlList(e.Files...))
		}
		if len(e.EnvFiles) > 0 {
			fmt.Fprintf(&b, "%s  envFiles: [%s]\n", indent, yamlList(e.EnvFiles...))
		}
		if len(e.Profiles) > 0 {
			fmt.Fprintf(&b, "%s  profiles: [%s]\n", indent, yamlList(e.Profiles...))
		}
	}
	b.WriteString(otherFormats)
	if len(excluded) > 0 {
		b.WriteString("\n# Not reported as unused. An entry above can still use them.\nexclude:\n")
	}
	for _, file := range excluded {
		fmt.Fprintf(&b, "  - %s\n", yamlList(file))
	}
	return b.String()
}

const backupProposal = `  # backup: {repository: offsite, schedule: "30 2 * * *", keepWithin: 30d}` + "\n"

// proposeIncludes adds to the proposed backup of a gitops.yaml the host paths that services only read. They are not saved
// unasked, because they may hold keys.
func proposeIncludes(settings string, stacks []compose.StackSurvey) string {
	var read, written []string
	for i := range stacks {
		for c := range containersOf(&stacks[i]) {
			for _, m := range c.Mounts {
				isData := m.Kind == manifest.MountBind && manifest.Mount{Kind: m.Kind, Source: m.Source}.Local() &&
					!m.Shared && !data.IsSystem(m.Source)
				if isData && m.ReadOnly {
					read = append(read, m.Source)
				} else if isData {
					written = append(written, m.Source)
				}
			}
		}
	}
	read = slices.DeleteFunc(read, func(name string) bool {
		return slices.ContainsFunc(written, func(dir string) bool { return strings.HasPrefix(name+"/", dir+"/") })
	})
	if len(read) == 0 {
		return settings
	}
	slices.Sort(read)
	proposal := "  ## Read-only host paths may hold keys, so they are saved only if you add this key to backup:\n" +
		"  ## include: [" + yamlList(slices.Compact(read)...) + "]\n"
	return strings.Replace(settings, backupProposal, backupProposal+proposal, 1)
}

func exemptionsText(denials [][]policy.Finding) string {
	var b strings.Builder
	b.WriteString(`# Proposed exemptions from the baseline policy. They have no effect here.
# Each one gives a service access to its host. Delete those that you do not want,
# write your reason for the others, and copy them to the policy source.
exemptions:
`)
	for _, findings := range denials {
		for _, f := range findings {
			fmt.Fprintf(&b, "  # %s:%d: %s\n", oneLine(f.File), f.Line, oneLine(f.Message))
		}
		f := findings[0]
		fmt.Fprintf(&b, "  - rule: %s\n    stack: %s\n", f.Rule, yamlList(f.Stack))
		if f.Service != "" {
			fmt.Fprintf(&b, "    service: %s\n", yamlList(f.Service))
		}
		b.WriteString("    reason: Proposed by gitopsctl init; not reviewed.\n    until: never\n")
	}
	return b.String()
}

// grantsText proposes the Docker API grants of known programs. It returns "" if none is needed.
func grantsText(stacks []compose.StackSurvey) string {
	var b strings.Builder
	for i := range stacks {
		grant, service := "", ""
		for c := range containersOf(&stacks[i]) {
			needed := compose.DockerGrant(c.Image)
			if slices.ContainsFunc(c.Mounts, manifest.Mount.IsDockerSocket) &&
				(needed == string(policy.DockerControl) || (needed == string(policy.DockerLogs) && grant == "")) {
				grant, service = needed, c.Name
			}
		}
		if grant != "" {
			fmt.Fprintf(&b, "  %s: {dockerAPI: %s}  # for %s\n", yamlList(stacks[i].Name), grant, oneLine(service))
		}
	}
	if b.Len() == 0 {
		return ""
	}
	return `# Proposed Docker API grants. They have no effect here. logs shows the logs of all stacks of
# the source; control also permits stop, start, kill and exec. Copy those that you accept to
# the policy source.
stacks:
` + b.String()
}

func containersOf(s *compose.StackSurvey) iter.Seq[*manifest.Container] {
	var all []*manifest.Container
	for i := 0; s.Stack != nil && i < len(s.Stack.Services); i++ {
		all = append(all, s.Stack.Services[i].StartOrder()...)
	}
	return slices.Values(all)
}

const valuesHeader = `# Values that are not in Git. Run these commands in the directory of gitops.yaml,
# before you add the source. --plain marks variables in fields that are stored in
# clear text, such as images, labels and ports.
`

// valueList builds the commands that store a source's values.
type valueList struct {
	source, base string
	text         strings.Builder
	count        int
	stack        string          // of the latest command
	shared       map[string]bool // variables that are set once for the source
}

func (l *valueList) add(stack, command, comment string) {
	l.count++
	if l.stack != stack {
		l.stack = stack
		fmt.Fprintf(&l.text, "\n# %s\n", oneLine(stack))
	}
	fmt.Fprintf(&l.text, "gitopsctl %s  # %s\n", command, oneLine(comment))
}

func (l *valueList) scope(stack string) string {
	return "--source " + shellWord(l.source) + " --stack " + shellWord(stack)
}

// hostSetting matches the variables that have one value for a whole machine. Others, such as DB_PASSWORD,
// only share their name.
var hostSetting = regexp.MustCompile(`^(TZ|TIME_?ZONE|P?[UG]ID|UMASK|(BASE_|ROOT_)?DOMAIN(_?NAME)?)$`)

// addShared lists the host settings that several stacks lack.
func (l *valueList) addShared(stacks []compose.StackSurvey) {
	users, isPlain := map[string]int{}, map[string]bool{}
	for i := range stacks {
		for _, v := range stacks[i].Missing {
			if v.File == "" {
				users[v.Name], isPlain[v.Name] = users[v.Name]+1, isPlain[v.Name] || v.Plain
			}
		}
	}
	l.shared = map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		if l.shared[name] = users[name] > 1 && hostSetting.MatchString(name); l.shared[name] {
			command := "var set --source " + shellWord(l.source)
			if isPlain[name] {
				command += " --plain"
			}
			l.add("All stacks", command+" "+name, fmt.Sprintf("used by %d stacks", users[name]))
		}
	}
}

func (l *valueList) addStack(s *compose.StackSurvey) {
	for _, set := range s.Local {
		l.addImport(s, set.File, set.Variables, "ignored by Git")
	}
	for _, file := range s.MissingFiles {
		l.addImport(s, file, nil, "not in this work tree")
	}
	for _, v := range s.Missing {
		command := "var set " + l.scope(s.Name)
		if v.File != "" {
			command += " --env-file " + shellWord(v.File)
		} else if l.shared[v.Name] {
			continue
		}
		if v.Plain {
			command += " --plain"
		}
		l.add(s.Name, command+" "+v.Name, fmt.Sprintf("%s:%d", v.Pos.File, v.Pos.Line))
	}
	if s.Stack == nil {
		return
	}
	for _, secret := range s.Stack.Secrets {
		if file := s.SecretFiles[secret.Name]; file != "" {
			relative, _ := filepath.Rel(l.base, file) // both are relative
			l.add(s.Name, "secret set "+shellWord(secret.Name)+" < "+shellWord(filepath.ToSlash(relative)), "ignored by Git")
		} else if secret.External {
			l.add(s.Name, "secret set "+shellWord(secret.Name), "secret "+secret.Key)
		}
	}
}

func (l *valueList) addImport(s *compose.StackSurvey, file string, variables []manifest.Variable, comment string) {
	command := "var import " + l.scope(s.Name)
	if file != "" {
		command += " --env-file " + shellWord(file)
	}
	var plain []string
	for _, v := range variables {
		if v.Plain {
			plain = append(plain, shellWord(v.Name))
		}
	}
	if len(plain) > 0 {
		command += " --plain " + strings.Join(plain, ",")
	}
	if !path.IsAbs(file) {
		relative, _ := filepath.Rel(l.base, path.Join(s.Dir, cmp.Or(file, ".env"))) // both are relative
		file = filepath.ToSlash(relative)
	}
	l.add(s.Name, command+" "+shellWord(file), comment)
}

func shellWord(text string) string { return manifest.ShellWord(oneLine(text)) }

package extension

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/signal"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/filetemplate"
)

// RuleTemplate is the rule of a template that cannot be rendered.
const RuleTemplate = "template"

const (
	maxTemplates = 32 // of one container
	maxRescans   = 20 // to explain a syntax error
)

type fileTemplate struct {
	Source   string `yaml:"source" doc:"File with the template, relative to the stack's directory."`
	Text     string `yaml:"text" doc:"The template itself, instead of source."`
	Target   string `yaml:"target" doc:"Absolute path of the file in the container. Required unless env is set."`
	Env      bool   `yaml:"env" doc:"Set the NAME=VALUE lines of the output as environment variables."`
	OnChange string `yaml:"onChange" doc:"What follows a change of the output: restart, none, or a signal such as SIGHUP. Default restart."`
}

func (t fileTemplate) convert(text string, index int) manifest.FileTemplate {
	out := manifest.FileTemplate{Target: t.Target, Text: text, Env: t.Env, OnChange: t.OnChange}
	if t.Env {
		out.Target = cmp.Or(t.Target, "/run/secrets/template"+strconv.Itoa(index)+".env")
	}
	if t.OnChange == "restart" {
		out.OnChange = manifest.ChangeRestart
	}
	return out
}

var (
	templateService = regexp.MustCompile(`^[A-Za-z0-9][\w-]{0,62}$`)
	notInVariable   = regexp.MustCompile(`\W`)
)

// sealedInAction returns the name of a sealed variable whose placeholder is part of a template's syntax, or "". refs and
// err are the result of its scan.
func sealedInAction(t manifest.FileTemplate, refs filetemplate.References, err error) string {
	suspects := refs.Sealed
	if all := manifest.Placeholders(t.Text); err != nil && len(all) > 0 { // one may be outside quotes
		for _, placeholder := range all[:min(len(all), maxRescans)] {
			t.Text = strings.ReplaceAll(t.Text, placeholder, "0")
			if _, err := filetemplate.Scan(t); err == nil {
				suspects = append(suspects, placeholder)
				break
			}
		}
	}
	if len(suspects) == 0 {
		return ""
	}
	return strings.Split(suspects[0], ".")[1]
}

// AddTemplate gives a template the values that it names, tries it, and adds it to a container.
func (c *Converter) AddTemplate(k *manifest.Container, t manifest.FileTemplate, pos manifest.Pos) {
	fail := func(format string, args ...any) {
		c.Add(manifest.Error, RuleTemplate, pos, k.Name, "template %s: %s", t.Target, fmt.Sprintf(format, args...))
	}
	refs, err := filetemplate.Scan(t)
	if name := sealedInAction(t, refs, err); name != "" {
		c.Add(manifest.Error, stackvalues.RuleSealed, pos, k.Name, "variable %s is sealed, so it cannot be written into an action "+
			"of template %s; read it there with (variable %[1]q), or if the value is not secret, run "+
			"`gitopsctl var set --stack %[3]s --plain %[1]s=VALUE`", name, t.Target, c.Out.Name)
		return
	}
	_, badSignal := signal.ParseSignal(t.OnChange)
	isSignal, errors := t.IsLive() && t.OnChange != manifest.ChangeNothing, c.Errors
	switch {
	case err != nil:
		fail("%v", err)
	case !path.IsAbs(t.Target) || path.Clean(t.Target) != t.Target || t.Target == "/":
		fail("target must be the absolute path of a file")
	case slices.ContainsFunc(k.Templates, func(o manifest.FileTemplate) bool { return o.Target == t.Target }):
		fail("another template has this target; remove one")
	case len(k.Templates) == maxTemplates:
		fail("the container has more than %d templates", maxTemplates)
	case isSignal && badSignal != nil:
		fail("%q is not a signal; use restart, none, or a name such as SIGHUP", t.OnChange)
	case isSignal && t.Env:
		fail("a signal cannot change the environment; use restart or none")
	}
	trial := filetemplate.Data{Env: k.Env, Services: map[string][]filetemplate.Instance{}, IsTrial: true}
	for _, name := range refs.Services {
		if !templateService.MatchString(name) {
			fail("%q is not the name of a service; tags and filters are not supported", name)
		}
		trial.Services[name] = slices.Repeat([]filetemplate.Instance{{Name: name, Address: "192.0.2.1", Port: 1}}, 3)
	}
	t.Services, t.Variables, t.Stored = refs.Services, map[string]string{}, map[string]map[string]string{}
	for _, name := range refs.Variables {
		variable := notInVariable.ReplaceAllString(name, "_")
		if value, ok := c.Resources.Variable(variable); ok {
			t.Variables[name] = value
		} else if slices.Contains(refs.Required, name) {
			fail("the variable %s is not set; run `gitopsctl var set --stack %s %[1]s`", variable, c.Out.Name)
		}
	}
	isKnown := true
	for _, name := range refs.Secrets {
		t.Stored[name] = c.Resources.StoredKeys(name, pos)
		isKnown = isKnown && t.Stored[name] != nil
		if keys := c.Resources.JSONKeys(name); len(keys) > 0 {
			if t.JSONKeys == nil {
				t.JSONKeys = map[string][]string{}
			}
			t.JSONKeys[name], isKnown = keys, false // a placeholder cannot stand in for a list or an object
		}
	}
	if c.Errors == errors && isKnown && c.Charge(diag.Weight{Bytes: len(t.Text), Values: 100}, pos) {
		text, err := filetemplate.Render(t, trial)
		if err == nil && t.Env {
			err = filetemplate.ReadEnv(t, text, map[string]string{})
		}
		if err != nil {
			fail("%v", err)
		}
	}
	k.Templates, c.Out.Origins[k.Name+".templates["+t.Target+"]"] = append(k.Templates, t), pos
}

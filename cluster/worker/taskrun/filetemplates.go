package taskrun

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/filetemplate"
)

func (j *Job) templatePath(c *manifest.Container, t manifest.FileTemplate) string {
	return filepath.Join(j.secretDir(), c.Name, "template."+manifest.Hash(t.Target)[:16])
}

// renderTemplates returns the output of each template of a container, and the variables that they set. own is the
// container with its values revealed.
func (j *Job) renderTemplates(c, own *manifest.Container) (texts []string, env map[string]string, err error) {
	values, err := j.openValues(j.View, &j.Task)
	if err != nil {
		return nil, nil, err
	}
	fields := j.taskFields()
	reveal := func(text string) string { return values.Reveal(fields.Replace(text)) }
	texts, env = make([]string, len(c.Templates)), map[string]string{}
	data := filetemplate.Data{Env: map[string]string{}, Services: j.Instances}
	maps.Copy(data.Env, own.Env)
	for _, isEnv := range []bool{true, false} { // files can use those variables
		for i, written := range c.Templates {
			if written.Env != isEnv {
				continue
			}
			t, set := written.MapSealable(values.Reveal), map[string]string{}
			t.Text = written.Text // a value in it must not be read as template syntax
			text, err := filetemplate.Render(t, data)
			if err == nil && isEnv {
				err = filetemplate.ReadEnv(t, text, set)
			}
			if err != nil {
				return nil, nil, &reasonError{catalog.TemplateFailed, true, fmt.Errorf("template %s: %w", t.Target, err)}
			}
			for name, value := range set {
				env[name], data.Env[name] = reveal(value), reveal(value)
			}
			texts[i] = reveal(text)
		}
	}
	return texts, env, nil
}

// writeTemplates writes the templates of a container that is about to be created, and adds their variables to own.
func (j *Job) writeTemplates(c, own *manifest.Container) error {
	if len(c.Templates) == 0 {
		return nil
	}
	texts, env, err := j.renderTemplates(c, own)
	if err != nil {
		return err
	}
	for i, t := range c.Templates {
		if err := writeOwned(j.templatePath(c, t), strings.NewReader(texts[i]), t.UID, t.GID, t.Mode); err != nil {
			return err
		}
	}
	own.Templates = nil
	*own = own.MapSealable(func(text string) string {
		return manifest.EnvFieldPattern.ReplaceAllStringFunc(text, func(field string) string {
			name := manifest.EnvFieldPattern.FindStringSubmatch(field)[1]
			if value, ok := env[name]; ok {
				return value
			}
			return "${" + name + "}"
		})
	})
	if own.Env == nil {
		own.Env = map[string]string{}
	}
	maps.Copy(own.Env, env)
	return nil
}

func (j *Job) templateMounts(c *manifest.Container) (out []runtime.HostMount) {
	for _, t := range c.Templates {
		out = append(out, runtime.HostMount{Type: "bind", Source: j.templatePath(c, t), Target: t.Target, Options: []string{"rbind", "ro"}})
	}
	return out
}

// refreshTemplates renders the templates of a container again. It rewrites those that change in place and signals the
// container. If another has changed, it leaves the file, so that the difference outlasts a restart of the agent.
func (j *Job) refreshTemplates(ctx context.Context, c *manifest.Container, now runtime.Container) (isStale bool, err error) {
	if len(c.Templates) == 0 {
		return false, nil
	}
	own, err := j.revealed(c)
	if err != nil {
		return false, err
	}
	texts, _, err := j.renderTemplates(c, &own)
	if err == nil && j.keepsBridgeAddress(c, texts) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("%s; the previous content stays", err) //nolint:errorlint // it is no fault of the running task
	}
	var signals, marks []string
	for i, t := range c.Templates {
		path := j.templatePath(c, t)
		pending := path + ".unsignaled"
		if was, _ := os.ReadFile(path); string(was) != texts[i] && !t.IsLive() {
			isStale = !j.Task.Spec.Job() && !c.InitContainer && !j.awaitsSuccessor()
		} else if string(was) != texts[i] {
			err := os.WriteFile(pending, nil, 0o600) // first, so that the signal outlasts a restart of the agent
			if err == nil {
				err = overwrite(path, strings.NewReader(texts[i]), int64(len(texts[i])))
			}
			if err != nil {
				return false, fmt.Errorf("update template %s: %w", t.Target, err)
			}
		}
		if _, err := os.Stat(pending); err == nil {
			if marks = append(marks, pending); t.OnChange != manifest.ChangeNothing && !slices.Contains(signals, t.OnChange) {
				signals = append(signals, t.OnChange)
			}
		}
	}
	for i := 0; i < len(signals) && now.Phase != runtime.Created; i++ {
		if err := j.Signal(ctx, now.ID, signals[i]); err != nil {
			return false, err
		}
		j.log.Info("template changed", "task", j.Task.ID, "container", c.Name, "signal", signals[i])
	}
	var errs []error
	for _, mark := range marks {
		errs = append(errs, os.Remove(mark))
	}
	return isStale, errors.Join(errs...)
}

// keepsBridgeAddress reports whether a container's files differ from texts only in the address of a single node, for
// which releases up to 0.3.0 gave that of the bridge. An upgrade must not restart the container.
func (j *Job) keepsBridgeAddress(c *manifest.Container, texts []string) bool {
	isWritten := func(texts []string) bool {
		return slices.EqualFunc(c.Templates, texts, func(t manifest.FileTemplate, text string) bool {
			was, _ := os.ReadFile(j.templatePath(c, t))
			return string(was) == text
		})
	}
	if j.Node.Addr != "" || j.cfg.Address == "" || isWritten(texts) {
		return false
	}
	former := *j
	former.Node.Addr = j.gateway()
	own, err := former.revealed(c)
	if err == nil {
		texts, _, err = former.renderTemplates(c, &own)
	}
	return err == nil && isWritten(texts)
}

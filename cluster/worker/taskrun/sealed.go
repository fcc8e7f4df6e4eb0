package taskrun

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// SealedValues opens the values of the placeholders in a task, and adds the earlier leased values for masking. The
// task may be nil.
func (h *Host) SealedValues(a *converge.Assignment) (manifest.SealedValues, error) {
	if a == nil || !slices.ContainsFunc(a.Spec.Containers, manifest.HasSealedValues) {
		return nil, nil
	}
	view := h.cfg.Log.View()
	values, err := h.openValues(view, a)
	if values != nil {
		for i, value := range h.leasedValues(view, &a.Spec) {
			values[strconv.Itoa(i)] = value // no placeholder has such a name
		}
	}
	return values, err
}

// openValues opens the values of the placeholders in a task, with the leased credentials of a view.
func (h *Host) openValues(view *state.View, a *converge.Assignment) (manifest.SealedValues, error) {
	var values manifest.SealedValues
	for i := range a.Spec.Containers {
		c := &a.Spec.Containers[i]
		for _, use := range c.Secrets {
			if !use.HoldsValues() {
				continue
			}
			// Another version of the secret may lack a placeholder, which would become a password.
			_, e, ok := view.SecretOf(use)
			if !ok || e.Value.Ref != use.Ref {
				return nil, fmt.Errorf("the sealed variables of %s are not stored; run `gitopsctl sync`", c.Name)
			}
			data, err := view.OpenFilled(e.Value, h.cfg.OpenSecret)
			if err != nil {
				return nil, err
			}
			err = json.Unmarshal(data, &values)
			clear(data)
			if err != nil {
				return nil, fmt.Errorf("the sealed variables of %s have an unknown format; upgrade gitopsd", c.Name)
			}
		}
	}
	return values, nil
}

// revealed returns a container as it runs, apart from what its templates add.
func (j *Job) revealed(c *manifest.Container) (manifest.Container, error) {
	own := *c
	own.Env = j.environment(c.Env)
	err := j.reveal(&own)
	return own, err
}

// reveal substitutes the placeholders of a container that is about to be created.
func (j *Job) reveal(c *manifest.Container) error {
	values, err := j.openValues(j.View, &j.Task)
	if err != nil {
		return &reasonError{catalog.TaskCreate, false, err}
	}
	if values != nil {
		*c = c.MapSealable(values.Reveal)
	}
	if c.UsesFields {
		*c = c.MapSealable(j.taskFields().Replace)
	}
	return nil
}

// maskSealed hides each line of each value, plain or quoted.
func maskSealed(values manifest.SealedValues, text string) string {
	var r manifest.Redactor
	for _, value := range values {
		r.Add(value)
	}
	return r.Redact(text)
}

// MaskOutput is [Host.Mask] for the output of a command. It replaces one that cannot be masked.
func (h *Host) MaskOutput(spec *manifest.Service, text string) string {
	text, err := h.Mask(spec, text)
	if err != nil {
		return "its output cannot be masked: " + err.Error()
	}
	return text
}

// Mask hides a service's sealed, leased and sensitive values in a text, its variables that are named like secrets, and the
// lines of its secret files.
func (h *Host) Mask(spec *manifest.Service, text string) (string, error) {
	values, err := h.SealedValues(&converge.Assignment{Spec: *spec})
	if err != nil {
		return "", err
	}
	var known manifest.Redactor
	view := h.cfg.Log.View()
	for _, value := range h.leasedValues(view, spec) {
		known.Add(value)
	}
	for i := range spec.Containers {
		for name, value := range spec.Containers[i].Env {
			if manifest.Sensitive("env." + name) {
				known.Add(value)
			}
		}
		for _, use := range spec.Containers[i].Secrets {
			if _, e, isStored := view.SecretOf(use); isStored && !use.HoldsValues() {
				data, err := view.OpenFilled(e.Value, h.cfg.OpenSecret)
				if err != nil {
					return "", err
				}
				known.Add(string(data))
			}
		}
	}
	return spec.MaskValues(maskSealed(values, known.Redact(text))), nil
}

// maskedError has the identity of an error without its sealed values.
type maskedError struct {
	text string
	err  error
}

func (e *maskedError) Error() string { return e.text }

func (e *maskedError) Unwrap() error { return e.err }

// MaskError hides a task's sealed values in an error. The runtime's errors can quote the command.
func (h *Host) MaskError(a *converge.Assignment, err error) error {
	if err == nil {
		return nil
	}
	values, _ := h.SealedValues(a) // without them the task was not created
	if values == nil {
		return err
	}
	return &maskedError{maskSealed(values, err.Error()), err}
}

// ExecSealed runs a command whose output may be reported to the cluster. For a task with sealed
// values, it substitutes them and writes the masked end of both streams to req.Stdout.
func (h *Host) ExecSealed(ctx context.Context, a *converge.Assignment, id string, req runtime.ExecRequest) (int, error) {
	values, err := h.SealedValues(a)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", runtime.ErrUnavailable, err)
	}
	if values == nil {
		return h.cfg.Inspector.Exec(ctx, id, req)
	}
	var out OutputTail
	own := req
	own.Command, own.Stdout, own.Stderr = nil, &out, &out
	for _, arg := range req.Command {
		own.Command = append(own.Command, values.Reveal(arg))
	}
	own.Env = nil
	for _, variable := range req.Env {
		own.Env = append(own.Env, values.Reveal(variable))
	}
	code, err := h.cfg.Inspector.Exec(ctx, id, own)
	out.mu.Lock()
	defer out.mu.Unlock()
	text := string(out.buf)
	if len(text) >= MaxProbeBody { // the first line may start inside a value
		_, text, _ = strings.Cut(text, "\n")
	}
	_, _ = io.WriteString(req.Stdout, maskSealed(values, text)) // a buffer
	return code, h.MaskError(a, err)
}

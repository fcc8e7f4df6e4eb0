package api

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Routes that describe services.
var (
	GetServiceConfig = newEndpoint[ServiceQuery, json.RawMessage]("GET /v1/service/config", RoleViewer, stackScope,
		"Get the effective configuration of a service, with secrets masked")
	GetServiceOrigin = newEndpoint[ServiceQuery, ServiceOrigin]("GET /v1/service/origin", RoleViewer, stackScope,
		"Find the file and line that define a service")
	ListRunnableJobs = newEndpoint[StackQuery, []string]("GET /v1/jobs/runnable", RoleViewer, stackScope,
		"List the jobs that can start a run now, as STACK/SERVICE")
)

// ServiceQuery selects a service.
type ServiceQuery struct {
	Stack   string `json:"stack"`
	Service string `json:"service"`
}

// ServiceOrigin is where a service is defined in the newest commit that the leader has rendered.
// It is empty if the leader has not rendered the service.
type ServiceOrigin struct {
	manifest.Pos
	Commit string `json:"commit,omitempty"`
	URL    string `json:"url,omitempty"` // of the line, if the source's forge is known
}

func serviceConfigOf(_ context.Context, r Reader, q ServiceQuery) (json.RawMessage, error) {
	v, key := r.backend.View(), state.ServiceKey(q.Stack, q.Service)
	if _, err := r.requiredStack(v, q.Stack); err != nil {
		return nil, err
	}
	svc, _ := v.Services.Get(key)
	spec, ok := v.Specs.Get(svc.Value.Target)
	if !ok {
		return nil, r.caller.noService(v, key)
	}
	return maskService(&spec.Value.Service)
}

func maskService(svc *manifest.Service) (json.RawMessage, error) {
	var config map[string]any
	if err := json.Unmarshal(manifest.Canonical(svc.Redacted()), &config); err != nil {
		return nil, err
	}
	delete(config, "sensitive")
	maskNamedValues(config)
	return json.Marshal(manifest.MaskValue(config))
}

// maskNamedValues extends the masking of variables to other names that users choose, such as those of HTTP headers
// and build arguments. The field "secret" only refers to a secret.
func maskNamedValues(v any) {
	switch v := v.(type) {
	case []any:
		for _, e := range v {
			maskNamedValues(e)
		}
	case map[string]any:
		for key, e := range v {
			name := key
			if pairName, ok := v["name"].(string); ok && key == "value" {
				name = pairName
			}
			_, isText := e.(string)
			isSecret := manifest.Sensitive("env."+strings.ReplaceAll(name, "-", "_")) || strings.EqualFold(name, "cookie")
			if isText && isSecret && key != "secret" {
				v[key] = stars
			}
			maskNamedValues(e)
		}
	}
}

// serviceActions returns those of start, stop, restart and job.run that would have an effect now.
func serviceActions(v *state.View, stack, name string) (kinds []OperationKind) {
	svc, _ := v.Services.Get(state.ServiceKey(stack, name))
	spec, known := v.Specs.Get(svc.Value.Target)
	if !known || svc.Value.Removing {
		return nil
	}
	if _, isStopped := v.LocalHold(stack, name); isStopped {
		return []OperationKind{Start.Kind}
	}
	isHeld := false
	for key, hold := range state.Holds.Below(v, stack+"/") {
		if !hold.Value.Covers(name) {
			continue
		}
		// Start releases the holds of stop and of the Docker API, but not those of a backup, restore or move.
		if key == state.HoldName(stack, "user") || strings.HasPrefix(key, state.HoldName(stack, "docker-stop:")) {
			return []OperationKind{Start.Kind}
		}
		isHeld = true
	}
	target := &spec.Value.Service
	switch {
	case isHeld:
	case !target.Job():
		kinds = append(kinds, OpRestart)
	default:
		if _, _, err := operate.RunJob(v, stack, name, "", state.Reason{}, v.At); err == nil {
			kinds = append(kinds, OpJobRun)
		}
	}
	if !target.Job() || target.Schedule != nil {
		kinds = append(kinds, Stop.Kind)
	}
	return kinds
}

func runnableJobsOf(_ context.Context, r Reader, q StackQuery) ([]string, error) {
	stacks, err := r.Stacks(q.Stack)
	v, jobs := r.backend.View(), []string{}
	for _, stack := range stacks {
		for key := range v.Services.Below(stack + "/") {
			if kinds := serviceActions(v, stack, key[len(stack)+1:]); len(kinds) > 0 && kinds[0] == OpJobRun {
				jobs = append(jobs, key)
			}
		}
	}
	return jobs, err
}

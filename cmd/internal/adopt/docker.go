package adopt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	composeLabel = "com.docker.compose."
	queryTimeout = time.Minute
	// changeTimeout bounds stopping or starting a container, and saving an image.
	changeTimeout = time.Hour
)

// docker runs the docker CLI, which knows the user's contexts and the engine's API version.
type docker struct{ host string }

func (d docker) run(ctx context.Context, limit time.Duration, out io.Writer, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	verb := args[0]
	if d.host != "" {
		args = append([]string{"--host", d.host}, args...)
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "docker", args...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, &stderr, queryTimeout
	detach(cmd)
	switch err := cmd.Run(); {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("docker is not installed; run adopt on the machine that runs the project")
	case err != nil:
		return fmt.Errorf("docker %s: %s", verb, cmp.Or(strings.TrimSpace(stderr.String()), err.Error()))
	}
	return nil
}

func inspect[T any](ctx context.Context, d docker, kind string, names ...string) (found []T, err error) {
	if len(names) == 0 {
		return nil, nil
	}
	var out bytes.Buffer
	if err := d.run(ctx, queryTimeout, &out, append([]string{kind, "inspect", "--"}, names...)...); err != nil {
		return nil, err
	}
	err = json.Unmarshal(out.Bytes(), &found)
	return found, err
}

// container holds the fields of `docker inspect` that adoption needs.
type container struct {
	ID, Name, Image string
	State           struct{ Running bool }
	Config          struct {
		Image  string
		Labels map[string]string
		Env    []string
	}
	Mounts []mount
}

type mount struct {
	Type, Name, Source, Destination string
	RW                              bool
}

type dockerVolume struct {
	Name, Driver, Mountpoint string
	Options                  map[string]string
}

// isDirectory reports whether the data stays at the mount point after the containers have stopped.
func (v dockerVolume) isDirectory() bool { return v.Driver == "local" && v.Options["device"] == "" }

func (c container) label(name string) string { return c.Config.Labels[composeLabel+name] }
func (c container) service() string          { return c.label("service") }

func (c container) slot() int {
	n, _ := strconv.Atoi(c.label("container-number"))
	return max(n, 1)
}

// project is a Compose project as Docker runs it.
type project struct {
	dir        string
	files      []string
	containers []container // dependencies first
	others     []container // running, but not part of the project
	volumes    map[string]dockerVolume
}

func (d docker) project(ctx context.Context, name string) (*project, error) {
	var ids bytes.Buffer
	if err := d.run(ctx, queryTimeout, &ids, "ps", "--all", "--quiet"); err != nil {
		return nil, err
	}
	all, err := inspect[container](ctx, d, "container", strings.Fields(ids.String())...)
	if err != nil {
		return nil, err
	}
	p, running := &project{volumes: map[string]dockerVolume{}}, map[string]bool{}
	for _, c := range all {
		if c.label("project") == name && c.label("oneoff") != "True" {
			p.add(c)
		} else if c.State.Running {
			p.others = append(p.others, c)
		}
		if c.State.Running && c.label("project") != "" {
			running[c.label("project")] = true
		}
	}
	if p.dir == "" {
		missing := api.NotFoundf("running Compose project", name, state.Keys(running))
		if len(running) == 0 {
			missing.Message = "Docker has no running Compose project; start it, or check --docker-host"
		}
		return nil, missing
	}
	p.containers = inStartOrder(p.containers)
	volumes, err := inspect[dockerVolume](ctx, d, "volume", state.Keys(p.volumes)...)
	for _, v := range volumes {
		p.volumes[v.Name] = v
	}
	return p, err
}

func (p *project) add(c container) {
	if c.Config.Labels["gitops/task"] != "" { // the endpoint is gitopsd's own Docker API
		return
	}
	p.containers = append(p.containers, c)
	if p.dir == "" && c.State.Running { // Docker lists the newest first
		p.dir, p.files = c.label("project.working_dir"), strings.Split(c.label("project.config_files"), ",")
	}
	for _, m := range c.Mounts {
		if m.Type == "volume" {
			p.volumes[m.Name] = dockerVolume{}
		}
	}
}

func inStartOrder(all []container) (ordered []container) {
	slices.SortFunc(all, func(a, b container) int { return cmp.Compare(a.Name, b.Name) })
	seen := map[string]bool{}
	var visit func(service string)
	visit = func(service string) {
		for _, c := range all {
			if c.service() != service || seen[c.ID] {
				continue
			}
			seen[c.ID] = true
			for dependency := range strings.SplitSeq(c.label("depends_on"), ",") {
				name, _, _ := strings.Cut(dependency, ":")
				visit(name)
			}
			ordered = append(ordered, c)
		}
	}
	for _, c := range all {
		visit(c.service())
	}
	return ordered
}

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
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	composeLabel = "com.docker.compose."
	queryTimeout = time.Minute
	// changeTimeout bounds stopping or starting a container, and saving an image.
	changeTimeout = time.Hour
)

// docker runs the docker CLI, which knows the user's contexts and the engine's API version.
type docker struct {
	host                 string
	hasStandaloneCompose bool      // docker-compose takes the place of the plugin
	dir                  string    // the working directory; may be empty
	input                io.Reader // may be nil
}

func (d docker) composeProgram() string {
	if d.hasStandaloneCompose {
		return "docker-compose"
	}
	return "docker compose"
}

func (d docker) run(ctx context.Context, limit time.Duration, out io.Writer, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	program := "docker"
	verb := args[0]
	if verb == "compose" && d.hasStandaloneCompose {
		program = d.composeProgram()
		args = args[1:]
	}
	if d.host != "" {
		args = append([]string{"--host", d.host}, args...)
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = d.dir
	cmd.Stdin = d.input
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, &stderr, queryTimeout
	detach(cmd)
	switch err := cmd.Run(); {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("docker is not installed; run this command on the machine that runs the project")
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
	Created         time.Time
	State           struct {
		Running, Restarting bool
		Pid                 int
		Health              struct{ Status string }
		StartedAt           time.Time
	}
	Config     config
	HostConfig struct {
		NetworkMode   string
		PortBindings  map[string][]struct{ HostIP, HostPort string }
		RestartPolicy struct {
			Name              string
			MaximumRetryCount int
		}
	}
	NetworkSettings struct{ Networks map[string]endpoint }
	Mounts          []mount
}

// config is that of a container or an image.
type config struct {
	Hostname                string
	Image, User, WorkingDir string
	Labels                  map[string]string
	Env, Entrypoint, Cmd    []string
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
func (c container) name() string             { return strings.TrimPrefix(c.Name, "/") }
func (c container) service() string          { return c.label("service") }

func (c container) slot() int {
	n, _ := strconv.Atoi(c.label("container-number"))
	return max(n, 1)
}

func (c container) restartPolicy() string {
	policy := c.HostConfig.RestartPolicy
	if policy.MaximumRetryCount > 0 {
		return policy.Name + ":" + strconv.Itoa(policy.MaximumRetryCount)
	}
	return cmp.Or(policy.Name, "no")
}

func (c container) belongsTo(projects ...string) bool {
	return slices.Contains(projects, c.label("project")) && c.label("oneoff") != "True"
}

func (m mount) isDockerSocket() bool { return filepath.Base(m.Source) == "docker.sock" }

// host is a snapshot of Docker.
type host struct {
	containers []container // newest first
	volumes    map[string]dockerVolume
	networks   map[string]network
	images     map[string]dockerImage // by ID
}

// project is a Compose project as Docker runs it.
type project struct {
	dir        string
	files      []string
	containers []container // dependencies first
	others     []container // running, and not part of the adoption
	volumes    map[string]dockerVolume
	images     map[string]dockerImage
	values     []manifest.VariableSet
	ignored    []string // the real paths that Git ignores in its work tree
}

// inspectAll inspects the objects that `docker KIND ls` lists.
func inspectAll[T any](ctx context.Context, d docker, kind string, flags ...string) (found []T, err error) {
	const attempts = 3 // an object can be removed in between
	for range attempts {
		var ids bytes.Buffer
		if err := d.run(ctx, queryTimeout, &ids, append([]string{kind, "ls", "--quiet"}, flags...)...); err != nil {
			return nil, err
		}
		if found, err = inspect[T](ctx, d, kind, strings.Fields(ids.String())...); err == nil {
			break
		}
	}
	return found, err
}

func (d docker) snapshot(ctx context.Context) (*host, error) {
	containers, err := inspectAll[container](ctx, d, "container", "--all")
	if err != nil {
		return nil, err
	}
	h := &host{volumes: map[string]dockerVolume{}, networks: map[string]network{}, images: map[string]dockerImage{}}
	for _, c := range containers {
		if c.Config.Labels["gitops/task"] != "" { // the endpoint is gitopsd's own Docker API
			return &host{}, nil
		}
		h.containers = append(h.containers, c)
		if c.label("project") != "" {
			h.images[c.Image] = dockerImage{}
		}
	}
	volumes, volumeErr := inspectAll[dockerVolume](ctx, d, "volume")
	for _, v := range volumes {
		h.volumes[v.Name] = v
	}
	networks, networkErr := inspectAll[network](ctx, d, "network")
	for _, n := range networks {
		h.networks[n.Name] = n
	}
	for id := range h.images {
		h.images[id] = d.inspectImage(ctx, id, containers)
	}
	return h, cmp.Or(volumeErr, networkErr)
}

func (d docker) checkStopped(ctx context.Context, projects []string) error {
	running, err := inspectAll[container](ctx, d, "container")
	if i := slices.IndexFunc(running, func(c container) bool { return c.belongsTo(projects...) }); i >= 0 {
		return fmt.Errorf("container %s was started again during the copy; disable what restarts it", running[i].name())
	}
	return err
}

func (h *host) runningProjects() []string {
	running := map[string]bool{}
	for _, c := range h.containers {
		if name := c.label("project"); name != "" && c.State.Running && c.belongsTo(name) {
			running[name] = true
		}
	}
	return state.Keys(running)
}

// project returns one of the adopted projects.
func (h *host) project(name string, adopted []string) (*project, error) {
	p := &project{volumes: h.volumes, images: h.images}
	for _, c := range h.containers {
		if c.belongsTo(name) {
			p.add(c)
		} else if c.State.Running && !c.belongsTo(adopted...) {
			p.others = append(p.others, c)
		}
	}
	if p.dir == "" {
		missing := api.NotFoundf("running Compose project", name, h.runningProjects())
		if len(h.runningProjects()) == 0 {
			missing.Message = "Docker has no running Compose project; start it, or check --docker-host"
		}
		return nil, missing
	}
	p.containers = inStartOrder(p.containers)
	return p, nil
}

func (p *project) add(c container) {
	p.containers = append(p.containers, c)
	if p.dir == "" && c.State.Running { // Docker lists the newest first
		p.dir, p.files = c.label("project.working_dir"), strings.Split(c.label("project.config_files"), ",")
		isOfEjection := func(file string) bool { return strings.Contains(file, "/"+valuesDir+"/") }
		p.files = slices.DeleteFunc(p.files, isOfEjection) // the cluster still has those values
	}
}

func inStartOrder(all []container) (ordered []container) {
	all = slices.Clone(all)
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

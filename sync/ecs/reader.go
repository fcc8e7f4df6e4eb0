// Package ecs reads task definitions of Amazon ECS. Each becomes a service named after its family, whose replicas and
// routes are in gitops.yaml.
package ecs

import (
	"cmp"
	"context"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// The rules of this package's problems.
const (
	RuleField   = "ecs-field"
	RuleIgnored = "ecs-ignored"
)

// Reader implements [render.Reader].
type Reader struct{ asked map[string]bool }

// Format implements [render.Reader].
func (Reader) Format() render.Format { return render.Format{Name: "ecs", Title: "task definition"} }

// Detect implements [render.Reader]. A directory of an application has other JSON files too, so the usual names go first.
func (Reader) Detect(dir render.Dir) (files []string, _ *manifest.Problem) {
	var named []string
	for _, e := range dir.Entries {
		if file := path.Join(dir.Path, e.Name()); !e.IsDir() && path.Ext(file) == ".json" {
			files = append(files, file)
			if strings.Contains(strings.ToLower(e.Name()), "task") {
				named = append(named, file)
			}
		}
	}
	if named != nil {
		return named, nil
	}
	return files, nil
}

// Read implements [render.Reader].
func (r Reader) Read(_ context.Context, in *render.Input, out *render.Result) {
	b := in.NewBuilder()
	stack := b.Out.Name // the cache keeps the function below
	deployed := in.FindDeployed(func(d manifest.DeployedStack) bool { return d.Name == stack })
	var definitions []*fields.Node
	for _, name := range in.Plan.Files {
		data, err := in.Tree.Read(name)
		if err != nil {
			b.Unreadable(name, err, in.Settings.Pos())
			continue
		}
		root, fault := parse(name, fillPlaceholders(in, name, in.Values.Decrypt(name, data)))
		if fault != nil {
			b.Errorf(fault.Rule, manifest.Pos{File: name, Line: fault.Line}, "%s", fault.Message)
			continue
		}
		if !b.Charge(root.Weight(), manifest.Pos{File: name}) {
			continue
		}
		if i := slices.IndexFunc(root.Children, func(n *fields.Node) bool { return n.Key == "taskDefinition" }); i >= 0 {
			root = root.Children[i] // `aws ecs describe-task-definition` wraps it
			root.Key = "task"
		}
		file := &fields.File{Name: name, Format: "ecs", Report: in.Report, Asked: r.asked, RefuseSealed: in.Values.RefuseSealed}
		definitions = append(definitions, file.Adopt(root))
	}
	ambiguous := findAmbiguousSecrets(definitions)
	for _, definition := range definitions {
		t := &task{
			in: in, stack: b, deployedVolumes: deployed.ExternalVolumes, ambiguousSecrets: ambiguous,
			volumes: map[string]manifest.Mount{}, containers: map[string]string{},
		}
		t.read(definition)
		definition.ReportUnread(passive)
	}
	out.Stack = b.Build()
}

// parse reads JSON. It falls back to YAML, which `aws --cli-input-yaml` and releases up to 0.3.0 accept too.
func parse(name string, data []byte) (*fields.Node, *diag.Fault) {
	root, jsonFault := fields.FromJSON("task", data)
	if jsonFault == nil {
		return root, nil
	}
	switch value, fault := yamlfile.Parse(data); {
	case fault != nil && path.Ext(name) == ".json":
		return nil, jsonFault
	case fault != nil:
		return nil, fault
	case value != nil:
		return fields.FromYAML("task", value), nil
	}
	return &fields.Node{Key: "task", Line: 1, IsObject: true}, nil
}

// task is a service that is being built.
type task struct {
	*render.Draft
	in    *render.Input
	stack *render.Builder
	mode  string
	// deployedVolumes lists the external volumes that the stack has had.
	deployedVolumes []string
	logRouters      []string // the containers that are left out
	volumes         map[string]manifest.Mount
	containers      map[string]string // their names here, by those in the file
	mustSucceed     []string          // the containers that another awaits with SUCCESS

	ambiguousSecrets map[string]bool
}

const (
	unitsPerCore = 1024
	maxNumber    = 1 << 30
)

var amount = regexp.MustCompile(`^(?i)(\d{1,9}(?:\.\d+)?) *(vcpu|gb)?$`)

// units reads the CPU units or MiB of a task, which may be given as vCPU or GB.
func units(n *fields.Node) int {
	m := amount.FindStringSubmatch(cmp.Or(n.Str(), "0"))
	if m == nil {
		n.Refuse("is %.80q; use a number", n.Text)
		return 0
	}
	value, _ := strconv.ParseFloat(m[1], 64) // the pattern has checked it
	if m[2] != "" {
		value *= unitsPerCore
	}
	return int(min(value, maxNumber))
}

func cores(units int) manifest.CPU { return manifest.CPU(units) * 1e9 / unitsPerCore }

func isEssential(container *fields.Node) bool { return container.Get("essential").Bool(true) }

// withoutLogRouters leaves out the containers of FireLens, which get neither logs nor a configuration here. It returns
// their names. A task that has no other essential container keeps them.
func withoutLogRouters(all []*fields.Node) (kept []*fields.Node, names []string) {
	isRouter := func(c *fields.Node) bool { return c.Get("firelensConfiguration").Exists() }
	kept = slices.DeleteFunc(slices.Clone(all), isRouter)
	isLeftOut := slices.ContainsFunc(kept, isEssential)
	for _, c := range all {
		switch firelens := c.Get("firelensConfiguration"); {
		case !firelens.Exists():
		case isLeftOut:
			names = append(names, c.Get("name").Str())
			firelens.Notice("makes %s a log router, which is left out; the node keeps the logs for `gitopsctl logs`, and can ship them",
				c.Get("name").Str())
			c.Ignore()
		default:
			firelens.Notice("has no effect; the node keeps the logs for `gitopsctl logs`, and can ship them")
			firelens.Ignore()
		}
	}
	if !isLeftOut {
		return all, nil
	}
	return kept, names
}

func (t *task) read(n *fields.Node) {
	b := t.stack
	family, definitions := n.Get("family").Str(), n.All("containerDefinitions")
	definitions, routers := withoutLogRouters(definitions)
	main := slices.IndexFunc(definitions, isEssential)
	if family == "" || main < 0 {
		n.Refuse("needs a family and an essential container; if the file is something else, list the stack's files " +
			"under files: in gitops.yaml")
		return
	}
	definitions[0], definitions[main] = definitions[main], definitions[0]
	t.Draft = b.AddService(family, n)
	t.logRouters = routers
	b.Out.AddMetadata(family, manifest.Metadata{Labels: tagsOf(n)})
	t.chooseMode()
	if name := definitions[0].Get("name").Str(); name != family || len(definitions) > 1 {
		if b.Out.MainContainers == nil {
			b.Out.MainContainers = map[string]string{}
		}
		b.Out.MainContainers[family] = name
	}
	if t.mode = b.Track(family+".networkMode", n.Get("networkMode")).OneOf("bridge", "awsvpc", "host", "none"); t.mode == "host" || t.mode == "none" {
		t.NetworkMode = t.mode
	}
	t.PID, t.IPC = b.Track(family+".pid", n.Get("pidMode")).OneOf("", "host"), b.Track(family+".ipc", n.Get("ipcMode")).OneOf("", "host", "none")
	n.Get("runtimePlatform").Get("operatingSystemFamily").OneOf("LINUX")
	if arch := n.Get("runtimePlatform").Get("cpuArchitecture").OneOf("", "X86_64", "ARM64"); arch != "" {
		t.Placement.Constraints = []string{"node.platform.arch==" + strings.ToLower(arch)}
	}
	for _, v := range n.All("volumes") {
		t.volumes[v.Get("name").Str()] = t.readVolume(v)
	}
	for i, c := range definitions {
		t.containers[c.Get("name").Str()] = family
		if i > 0 {
			t.containers[c.Get("name").Str()] += "-" + c.Get("name").Str()
		}
	}
	for _, c := range definitions {
		t.Containers = append(t.Containers, t.readContainer(c))
	}
	t.applyTaskLimits(cores(units(n.Get("cpu"))), manifest.Bytes(units(n.Get("memory")))<<20)
	for i := range t.Containers {
		for _, d := range t.Containers[i].DependsOn {
			if on := t.Container(d.Service); on != nil && d.Condition == manifest.Completed {
				on.InitContainer = true
				on.Restart = nil
				on.Optional = on.Optional && !slices.Contains(t.mustSucceed, on.Name)
			}
		}
	}
}

// chooseMode makes a job of a definition for which gitops.yaml has job or schedule. As with RunTask, a run is not retried.
func (t *task) chooseMode() {
	keys := t.in.Plan.Entry.Services[t.Name]
	_, isOneTime := keys["job"]
	_, isScheduled := keys["schedule"]
	if !isOneTime && !isScheduled {
		t.Update.StartFirst = true
		return
	}
	t.Restart.Condition = manifest.RestartNever
	if !isScheduled {
		t.Mode = manifest.ReplicatedJob
	}
}

// applyTaskLimits limits each container to the task's size, and reserves what the containers leave of it.
func (t *task) applyTaskLimits(cpu manifest.CPU, memory manifest.Bytes) {
	freeCPU, freeMemory := cpu, memory
	for i := range t.Containers {
		r := &t.Containers[i].Resources
		r.CPU, r.Memory = cpu, cmp.Or(r.Memory, memory)
		freeCPU, freeMemory = freeCPU-r.ReserveCPU, freeMemory-r.ReserveMemory
	}
	r := &t.Main().Resources
	r.ReserveCPU += max(0, freeCPU)
	if freeMemory > 0 {
		r.ReserveMemory = min(r.ReserveMemory+freeMemory, r.Memory)
	}
}

func (t *task) readVolume(n *fields.Node) manifest.Mount {
	name, docker, efs := n.Get("name").Str(), n.Get("dockerVolumeConfiguration"), n.Get("efsVolumeConfiguration")
	docker.Get("driver").OneOf("local")
	isShared, isCreated := docker.Get("scope").OneOf("task", "shared") == "shared", docker.Get("autoprovision").Bool(false)
	switch source := n.Get("host").Get("sourcePath").Str(); {
	case source != "":
		return manifest.Mount{Kind: manifest.MountBind, Source: path.Clean(source)}
	case efs.Exists():
		if !slices.Contains(t.deployedVolumes, name) { // 0.3.0 used the local name
			name = efsVolumeName(efs, t.stack.Out.Name+"/"+t.Name+"/"+name)
		}
		efs.Ignore()
		efs.Notice("is replaced by the external volume %s; copy the data there first", name)
		fallthrough
	case isShared:
		return t.stack.AddVolume(manifest.Volume{Key: name, Name: name, External: !isCreated}, n)
	}
	return manifest.Mount{Kind: manifest.MountScratch, Source: name}
}

var notInVolumeName = regexp.MustCompile(`[^a-zA-Z0-9-]+`)

// efsVolumeName names a volume after the directory that it points at, because its name in the file is local to one
// task definition. The fallback stands for a file system ID that a pipeline would fill in.
func efsVolumeName(efs *fields.Node, fallback string) string {
	const longest = 60
	id, dir := cmp.Or(efs.Get("fileSystemId").Str(), fallback), path.Join("/", efs.Get("rootDirectory").Str())
	full := path.Join(id, efs.Get("authorizationConfig").Get("accessPointId").Str(), dir)
	name := strings.Trim(notInVolumeName.ReplaceAllString(full, "_"), "_-")
	if strings.ReplaceAll(name, "_", "/") != full || len(name) > longest || strings.Contains(full, "_") {
		name = name[:min(len(name), longest)] + "." + manifest.Hash(full)[:8]
	}
	return "efs_" + name
}

// tagsOf returns the tags of a task definition. Only policy reads them, so a malformed one is no error.
func tagsOf(definition *fields.Node) map[string]string {
	textOf := func(tag *fields.Node, key string) string {
		at := slices.IndexFunc(tag.Children, func(n *fields.Node) bool { return strings.EqualFold(n.Key, key) })
		if at < 0 {
			return ""
		}
		return tag.Children[at].Text
	}
	tags := map[string]string{}
	for _, tag := range definition.All("tags") {
		tag.Ignore()
		if key := textOf(tag, "key"); key != "" {
			tags[key] = textOf(tag, "value")
		}
	}
	return tags
}

package compose

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func loadWeb(t *testing.T, files map[string]string) (*manifest.Stack, *manifest.Service) {
	t.Helper()
	b := load(t, Options{Root: writeTree(t, files), Source: "shop"})
	if len(b.Stacks) != 1 {
		t.Fatal(problemText(b.Problems))
	}
	return &b.Stacks[0], b.Stacks[0].Service("web")
}

func TestStepsInheritFromTheirService(t *testing.T) {
	t.Parallel()
	stack, web := loadWeb(t, map[string]string{"web.env": "A=file\nB=file\n", "gitops.yaml": "defaults: {order: start-first}",
		"compose.yaml": `services:
  web:
    image: web:1
    user: app
    env_file: web.env
    secrets: [key]
    dns: [192.0.2.1]
    extra_hosts: [nas=192.0.2.2]
    networks: {default: {aliases: [www]}}
    sysctls: {net.core.somaxconn: 512}
    labels: {traefik.enable: "true"}
    volumes: ["data:/data:ro"]
    pre_start:
      - command: migrate --all
        environment: {B: step}
      - image: tools:1
        user: root
        privileged: true
volumes: {data: {}}
secrets: {key: {external: true}}
`})
	var order []string
	for _, c := range web.StartOrder() {
		order = append(order, c.Name+" "+strings.TrimPrefix(c.Image, "docker.io/library/")+" "+c.User)
	}
	if want := []string{"web-pre_start-0 web:1 app", "web-pre_start-1 tools:1 root", "web web:1 app"}; !slices.Equal(order, want) {
		t.Fatalf("the order is %q", order)
	}
	step := web.Container("web-pre_start-0")
	if step.Env["A"] != "file" || step.Env["B"] != "step" || !slices.Equal(*step.Command, []string{"migrate", "--all"}) {
		t.Errorf("the step has %v and %q", step.Env, *step.Command)
	}
	if len(step.Secrets) != 1 || len(step.Mounts) != 1 || step.Mounts[0].Source != "shop_data" || !step.Mounts[0].ReadOnly {
		t.Errorf("the step has %+v and %+v", step.Secrets, step.Mounts)
	}
	if !step.PreStart || !step.InitContainer || step.Labels != nil || web.Update.StartFirst {
		t.Errorf("it is no step before a stop-first start: %+v", web)
	}
	if web.ImageOwner(step) != web.Main() || web.ImageOwner(&web.Containers[2]) == web.Main() {
		t.Error("only the first step has the service's image")
	}
	for field, line := range map[string]int{"web-pre_start-1.privileged": 18, "web-pre_start-0.user": 4, "web-pre_start-0": 14} {
		if got := stack.Origin(field); got.Line != line {
			t.Errorf("%s is at %v, want line %d", field, got, line)
		}
	}
}

func TestStepRunsTheBuiltImage(t *testing.T) {
	t.Parallel()
	_, web := loadWeb(t, map[string]string{"Dockerfile": "FROM scratch\n",
		"compose.yaml": "services: {web: {build: ., pull_policy: always, pre_start: [{command: migrate}]}}"})
	if step := &web.Containers[1]; !step.IsBuilt() || step.Image != web.Main().Image {
		t.Errorf("the step runs %s, and the service %s", step.Image, web.Main().Image)
	}
}

func TestStepDoesNotPreventAReload(t *testing.T) {
	t.Parallel()
	render := func(conf string) *manifest.Service {
		_, web := loadWeb(t, map[string]string{"conf/a": conf,
			"compose.yaml": "services: {web: {image: nginx, volumes: ['./conf:/conf'], x-gitops: {reload: SIGHUP}, pre_start: [{command: id}]}}"})
		return web
	}
	if effect, changes := manifest.Compare(render("1"), render("2")); effect != manifest.InPlace {
		t.Errorf("a changed file has the effect %s: %v", effect, changes)
	}
}

func TestBadStepsAreRefused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ service, step, want string }{
		{"", "env_file: ../../outside", "6: error: env_file: ../../outside is outside the repository"},
		{"", "label_file: /etc/labels", "6: error: label_file: /etc/labels is a host path"},
		{"", "volumes: ['../../outside:/in']", "6: error: mount source ../../outside is outside the repository"},
		{"", "security_opt: ['seccomp=/etc/profile.json']", "6: error: security_opt: seccomp=/etc/profile.json is not a repository"},
		{"", "image: " + manifest.BuildRegistry + "/other/web:1", "6: error: image: " + manifest.BuildRegistry + " is reserved"},
		{"", "secrets: [unknown]", `6: error: undefined secret "unknown"`},
		{"", "use_api_socket: true", "6: error: pre_start.use_api_socket is not supported"},
		{"", "per_replica: true", "6: error: per_replica: "},
		{"", "network_mode: host", "6: error: network_mode: a step of pre_start runs in the task of web"},
		{"", "pid: host", "6: error: pid: a step"},
		{"", "volumes_from: [vpn]", "6: error: volumes_from: a step"},
		{"", "cap_add: [NO_SUCH]", "6: error: cap_add: unknown capability"},
		{"scale: 2", "command: id", "5: error: pre_start: a service with several replicas"},
		{"network_mode: 'service:vpn'", "command: id", "5: error: pre_start: a service that joins"},
		{"", "command: id" + strings.Repeat("\n      - command: id", maxSteps), "22: error: pre_start has more than 16 steps"},
	} {
		b := loadText(t, "services:\n  web:\n    image: x\n    "+c.service+"\n    pre_start:\n      - "+c.step+"\n  vpn: {image: x}\n")
		if text := problemText(b.Problems); len(b.Stacks) > 0 || !strings.Contains(text, "compose.yaml:"+c.want) {
			t.Errorf("%s: want %s, got\n%s", c.step, c.want, text)
		}
	}
}

func TestInheritedProblemIsReportedOnce(t *testing.T) {
	t.Parallel()
	b := loadText(t, "services: {web: {image: x, cpu_period: 1000, cpu_count: 1, pre_start: [{command: a}, {command: b}]}}")
	if len(b.Problems) != 2 {
		t.Error(problemText(b.Problems))
	}
}

func TestStepsKeepValuesSealed(t *testing.T) {
	t.Parallel()
	values := storedSet("shop", "", "PASSWORD=canary")
	b := expectSealed(t, withValues(t, map[string]string{
		"compose.yaml": "services: {web: {image: x, pre_start: [{command: [migrate, '${PASSWORD}'], environment: {P: '${PASSWORD}'}}]}}",
	}, values), "!error")
	if step := b.Stacks[0].Services[0].Containers[1]; !slices.ContainsFunc(step.Secrets, manifest.SecretUse.HoldsValues) {
		t.Errorf("the step gets no values: %+v", step)
	}
	expectSealed(t, withValues(t, map[string]string{
		"compose.yaml": "services: {web: {image: x, pre_start: [{user: '${PASSWORD}'}]}}",
	}, values), "error", "services.web.pre_start.user")
}

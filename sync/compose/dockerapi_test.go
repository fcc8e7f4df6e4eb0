package compose

import (
	"fmt"
	"strings"
	"testing"
)

func TestDockerAPINotices(t *testing.T) {
	const socket = "volumes: [/var/run/docker.sock:/var/run/docker.sock]"
	for _, c := range []struct{ app, other, want string }{
		{"labels: [traefik.enable=true]", "image: redis:7", "no service of this source mounts"},
		{"labels: [traefik.enable=true]", "image: traefik:3, " + socket, ""},
		{"labels: [com.centurylinklabs.watchtower.enable=true]", "image: traefik:3, " + socket, "imageUpdates"},
		{"", "image: containrrr/watchtower:1, " + socket, "imageUpdates"},
		{"", "image: portainer/agent:2, " + socket, "web UI"},
		{"", "image: gitea/act_runner:0.2, " + socket, "an engine of its own"},
		{"", "image: amir20/dozzle:v8, " + socket, "needs `dockerAPI: logs`"},
		{"", "image: offen/docker-volume-backup:v2, " + socket, "needs `dockerAPI: control`"},
		{"", "image: tool:1, " + socket, "creates no containers"},
		{"", "image: tool:1, volumes: [/run/podman.sock:/s]", "another container engine"},
		{"environment: [VIRTUAL_HOST=shop.test]", "image: nginx-proxy:1, " + socket, "cannot read VIRTUAL_HOST"},
		{"deploy: {labels: [swarm.cronjob.enable=true]}", "image: redis:7", "x-gitops: schedule"},
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{
			"app/compose.yaml":   "services: {web: {image: web:1, " + c.app + "}}",
			"other/compose.yaml": "services: {tool: {" + c.other + "}}",
		})})
		if len(b.Problems) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(b.Problems), c.want) {
			t.Errorf("%+v: got %v", c, b.Problems)
		}
	}
}

func TestProxyNoticeKeepsItsRule(t *testing.T) {
	root := writeTree(t, map[string]string{"compose.yaml": "services: {web: {image: web:1, labels: [caddy=a.test]}}"})
	if b := load(t, Options{Root: root}); len(b.Problems) != 1 || b.Problems[0].Rule != "labels-unread" {
		t.Errorf("got %v", b.Problems)
	}
	stacks, _, err := Survey(t.Context(), Options{Root: root})
	if err != nil || len(stacks) != 1 || !strings.Contains(fmt.Sprint(stacks[0].Problems), "[labels-unread]") {
		t.Errorf("the survey has %+v, %v", stacks, err)
	}
}

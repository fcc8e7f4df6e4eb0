package onboard

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file proposes what replaces the programs that write to the Docker API.

const dockerHeader = `These services write to the Docker API, but docker.sock is gitopsd's own API here,
which creates and removes no containers. They would start, and their calls would fail.
`

const engineAdvice = `It creates containers, so it needs a Docker engine. Choose one, and enable its
  exemption in exemptions.yaml.
  - Its own engine. Move %s to %s,
    add it to files: of the stack in gitops.yaml, and remove the mount of docker.sock.
    Its containers stay apart from the node's, but the engine is privileged:
    a hostile job can still take over the node.
  - The node's Docker. Keep Docker installed, and constrain the service to that node.
    Every job is root on the node, and policy does not see its containers.`

const engineService = `# A Docker engine for %s. Its clients share the socket's volume, and so its node.
# A path that a job mounts is a path of the engine; mount shared work directories in both.
services:
  docker-engine:
    image: docker:28-dind
    privileged: true
    restart: always
    command: [dockerd, "--host=unix:///run/engine/docker.sock", --group=2375]
    volumes: [docker-engine-socket:/run/engine, docker-engine-data:/var/lib/docker]
    healthcheck:
      test: [CMD, docker, "--host=unix:///run/engine/docker.sock", version]
      start_period: 1m
      start_interval: 1s
`

const engineClient = `  %s:
    environment: {DOCKER_HOST: "unix:///run/engine/docker.sock"}
    volumes: [docker-engine-socket:/run/engine]
    group_add: ["2375"]
    depends_on: {docker-engine: {condition: service_healthy}}
`

const engineVolumes = `volumes:
  docker-engine-socket: {}
  docker-engine-data: {}
`

const disabledExemption = `  # - rule: %s
  #   stack: %s
  #   service: %s
  #   reason: %s
  #   until: never
`

// dockerProposal is what init adds for the programs that write to the Docker API.
type dockerProposal struct {
	files      []File
	exemptions string // commented out, because they are alternatives
}

// proposeForDockerWriters refers to updates if it is not empty, and otherwise to the rule in the proposed gitops.yaml.
func proposeForDockerWriters(stacks []compose.StackSurvey, updates string) (p dockerProposal) {
	var advice strings.Builder
	for i := range stacks {
		s, creators := &stacks[i], []string(nil)
		engineFile := s.Name + ".engine.yaml"
		for c := range containersOf(s) {
			instead, isCreator := compose.DockerAlternative(c.Image)
			switch {
			case instead == "" || !slices.ContainsFunc(c.Mounts, manifest.Mount.IsDockerSocket):
				continue
			case isCreator:
				creators, instead = append(creators, c.Name), fmt.Sprintf(engineAdvice, engineFile, shellWord(s.Dir+"/"))
			case compose.IsImageUpdater(c.Image) && updates == "":
				instead = "Remove it; imageUpdates in gitops.yaml replaces it."
			case compose.IsImageUpdater(c.Image):
				instead, updates = "Remove it, and add this to gitops.yaml unless it has such a rule:\n"+updates, ""
			default:
				instead = "Remove it; " + instead + "."
			}
			fmt.Fprintf(&advice, "\n%s/%s\n  %s\n", s.Name, c.Name, strings.TrimSuffix(instead, "\n"))
		}
		if len(creators) > 0 {
			p.addEngine(s.Name, engineFile, creators)
		}
	}
	if advice.Len() > 0 {
		p.files = append(p.files, File{Directory + "/docker.txt", dockerHeader + advice.String()})
	}
	return p
}

func (p *dockerProposal) addEngine(stack, file string, clients []string) {
	text := fmt.Sprintf(engineService, strings.Join(clients, ", "))
	p.exemptions += fmt.Sprintf("  ## Either an engine of its own for stack %s, which is privileged; see docker.txt:\n", stack)
	p.exemptions += fmt.Sprintf(disabledExemption, "baseline/privileged", yamlList(stack), "docker-engine", "Docker in Docker.")
	p.exemptions += "  ## Or the node's Docker, which makes every job root on the node:\n"
	for _, client := range clients {
		text += fmt.Sprintf(engineClient, yamlList(client))
		p.exemptions += fmt.Sprintf(disabledExemption, "baseline/engine-sockets", yamlList(stack), yamlList(client),
			"It creates containers.")
	}
	p.files = append(p.files, File{Directory + "/" + file, text + engineVolumes})
}

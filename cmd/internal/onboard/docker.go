package onboard

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file proposes what replaces the programs that write to the Docker API.

const dockerHeader = `These services may write to the Docker API, but docker.sock is gitopsd's own API here,
which creates and removes no containers. They would start, and their calls would fail.
`

const engineAdvice = `%s it needs a Docker engine. Choose one, and enable its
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
			case compose.DockerGrant(c.Image) != "" || !usesNodeDocker(s, c):
				continue
			case isCreator, instead == "":
				opening := "It creates containers, so"
				if !isCreator {
					opening = "This program is unknown here. If it only reads, or stops and starts containers,\n" +
						"  set dockerAPI in policy.yaml, and leave it out of the engine's file.\n  If it creates containers,"
				}
				creators = append(creators, c.Name)
				instead = fmt.Sprintf(engineAdvice, opening, engineFile, shellWord(s.Dir+"/"))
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
			p.addEngine(s.Stack, engineFile, creators)
		}
	}
	if advice.Len() > 0 {
		p.files = append(p.files, File{Directory + "/docker.txt", dockerHeader + advice.String()})
	}
	return p
}

// usesNodeDocker reports whether a container mounts docker.sock, or calls a proxy of its stack that lets it write there.
func usesNodeDocker(s *compose.StackSurvey, c *manifest.Container) bool {
	hasSocket := func(c *manifest.Container) bool { return slices.ContainsFunc(c.Mounts, manifest.Mount.IsDockerSocket) }
	host, _, _ := strings.Cut(strings.TrimPrefix(c.Env["DOCKER_HOST"], "tcp://"), ":")
	for proxy := range containersOf(s) {
		isCalled := host != "" && (host == proxy.Name || host == proxy.ContainerName)
		if isCalled && hasSocket(proxy) && proxy.Env["POST"] == "1" {
			return true
		}
	}
	return hasSocket(c)
}

// networksOf returns the keys of the networks that the named containers are on.
func networksOf(s *manifest.Stack, containers []string) (keys []string) {
	used := map[string]bool{}
	for i := range s.Services {
		if slices.ContainsFunc(containers, func(name string) bool { return s.Services[i].Container(name) != nil }) {
			for _, at := range s.Services[i].Networks {
				used[at.Network] = true
			}
		}
	}
	for i := range s.Networks {
		if used[s.Networks[i].Name] {
			keys = append(keys, s.Networks[i].Key)
		}
	}
	return keys
}

func (p *dockerProposal) addEngine(s *manifest.Stack, file string, clients []string) {
	stack := s.Name
	text := fmt.Sprintf(engineService, strings.Join(clients, ", "))
	if networks := networksOf(s, clients); len(networks) > 0 { // jobs reach what their runner reaches
		text += "    networks: [" + yamlList(networks...) + "]\n"
	}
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

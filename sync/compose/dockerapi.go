package compose

import (
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/dockerclient"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxExposed limits the entries of `expose` that the Docker API reports for a container.
const maxExposed = 64

// useDockerAPI turns binds of docker.sock into mounts of the read-only API, and records `expose` for it.
func (c *converter) useDockerAPI(in types.ServiceConfig, mounts []manifest.Mount) {
	if _, ok := in.Environment["VIRTUAL_HOST"]; ok && !hasRoutes(in) {
		c.Report(manifest.Notice, dockerclient.RuleUnreadLabels, in.Name, "environment", "nginx-proxy cannot read VIRTUAL_HOST, "+
			"because the Docker API hides the environment; run `gitopsctl init --routes` to convert it")
	}
	if len(in.Expose) > 0 {
		if c.Out.Exposed == nil {
			c.Out.Exposed = map[string][]string{}
		}
		c.Out.Exposed[in.Name] = in.Expose[:min(len(in.Expose), maxExposed)]
	}
	for i, m := range mounts {
		if !m.IsDockerSocket() {
			continue
		}
		mounts[i].Kind = manifest.MountDockerAPI
		if n, ok := dockerclient.SocketNotice(in.Image); ok {
			c.Add(manifest.Notice, n.Rule, c.Out.Origin(in.Name+".mounts["+m.Target+"]"), in.Name, "%s", n.Message)
		}
	}
}

func hasRoutes(in types.ServiceConfig) bool {
	own, _ := in.Extensions[extension.Key].(map[string]any)
	return own["route"] != nil || own["routes"] != nil
}

// noteEngineUse reports the labels and sockets that would work only with a container engine's API.
func (c *converter) noteEngineUse(in types.ServiceConfig, k manifest.Container) {
	var deployLabels map[string]string
	if in.Deploy != nil {
		deployLabels = in.Deploy.Labels
	}
	dockerclient.CheckLabels(k.Labels, deployLabels, hasRoutes(in), func(n dockerclient.Notice, isOnContainer bool) {
		key := "deploy.labels"
		if isOnContainer {
			key = "labels"
		}
		c.Report(manifest.Notice, n.Rule, in.Name, key, "%s", n.Message)
	})
	for _, m := range k.Mounts {
		if m.Kind == manifest.MountBind && dockerclient.IsEngineSocket(m.Source) {
			c.Add(manifest.Notice, "engine-socket", c.Out.Origin(in.Name+".mounts["+m.Target+"]"), in.Name,
				"%s is the socket of another container engine; programs that use it do not see this cluster's services",
				m.Source)
		}
	}
}

// DockerGrant returns the `dockerAPI` setting that a known program needs: read, logs or control. It
// returns "" for other images.
func DockerGrant(image string) string { return dockerclient.Grant(image) }

// IsImageUpdater reports whether imageUpdates replaces the program in an image, such as Watchtower.
func IsImageUpdater(image string) bool { return dockerclient.IsImageUpdater(image) }

// DockerAlternative returns what replaces a known program that must write to the Docker API, or "". isCreator
// reports whether it needs a container engine.
func DockerAlternative(image string) (instead string, isCreator bool) {
	return dockerclient.Alternative(image)
}

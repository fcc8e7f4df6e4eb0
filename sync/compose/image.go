package compose

import (
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// image returns the normalized reference, such as docker.io/library/nginx:latest.
func (c *converter) image(in types.ServiceConfig) string {
	if in.Image == "" {
		if in.Build == nil && in.Provider == nil {
			c.Report(manifest.Error, "image", in.Name, "image",
				"the service has no image; add one, such as image: docker.io/library/nginx:1.29")
		}
		return ""
	}
	named, err := reference.ParseNormalizedNamed(in.Image)
	if _, afterAt, _ := strings.Cut(in.Image, "@"); err != nil && strings.Contains(afterAt, "/") {
		c.Report(manifest.Error, "image", in.Name, "image",
			"the image reference contains credentials; remove them and use `gitopsctl registry login`")
		return ""
	}
	if err != nil {
		c.Report(manifest.Error,
			"image", in.Name, "image", "invalid image reference %q (check for empty variables): %v", in.Image, err)
		return in.Image
	}
	return reference.TagNameOnly(named).String()
}

func (c *converter) platform(in types.ServiceConfig) string {
	if in.Platform == "" || in.Platform == "linux" {
		return ""
	}
	parts := strings.Split(in.Platform, "/")
	if len(parts) > 3 || slices.Contains(parts, "") {
		c.Refuse(in.Name, "platform",
			"invalid platform %q; use a value such as linux/amd64 or linux/arm64", in.Platform)
	}
	if len(parts) == 1 {
		return "linux/" + in.Platform // only the architecture is given
	}
	return in.Platform
}

func (c *converter) pullPolicy(in types.ServiceConfig) string {
	switch p := in.PullPolicy; {
	case p == "" || p == types.PullPolicyMissing || p == types.PullPolicyIfNotPresent:
		return ""
	case p == types.PullPolicyAlways || p == types.PullPolicyNever:
		return p
	case p == types.PullPolicyBuild:
		if in.Build == nil {
			c.Notice(in.Name, "pull_policy", "the service has no build section, so its image is pulled")
		}
	case p == "daily" || p == "weekly" || p == types.PullPolicyRefresh || strings.HasPrefix(p, "every_"):
		return manifest.PullAlways // a tag is resolved only for an update, which is when Compose checks its age
	default:
		c.Refuse(in.Name, "pull_policy", "unknown value %q; use always, missing, never or build", p)
	}
	return ""
}

// shimName matches the name of a containerd runtime. containerd itself accepts paths and any prefix, which would
// give runc many names and let them evade the checks for runc.
var shimName = regexp.MustCompile(`^io\.containerd\.[A-Za-z0-9_-]+\.v[0-9]+$`)

// runtime returns the containerd runtime of a container, or "" for runc.
func (c *converter) runtime(in types.ServiceConfig) string {
	switch r := in.Runtime; {
	case r == "" || r == "runc" || r == "io.containerd.runc.v2":
	case r == nvidia: // see cdiDevices
	case shimName.MatchString(r) && !strings.HasPrefix(r, "io.containerd.runc."):
		return r
	case strings.HasPrefix(r, "io.containerd."):
		c.Refuse(in.Name, "runtime",
			"%q: use io.containerd.NAME.vN, such as io.containerd.runsc.v1; for runc, remove the key", r)
	default:
		c.Refuse(in.Name, "runtime",
			"%q is a Docker runtime name; use a containerd shim such as io.containerd.runsc.v1, or remove the key", r)
	}
	return ""
}

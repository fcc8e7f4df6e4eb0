package compose

import (
	"path"

	"github.com/compose-spec/compose-go/v2/types"
)

// enableService enables a service that is behind a profile, and those that it requires. compose-go's own method would
// read env_file outside the tree, and enable the whole profile.
func enableService(project *types.Project, name string) {
	service, isDisabled := project.DisabledServices[name]
	if !isDisabled {
		return
	}
	delete(project.DisabledServices, name)
	project.Services[name] = service
	for other, dependency := range service.DependsOn {
		if dependency.Required {
			enableService(project, other)
		}
	}
}

// recordFilledPaths lists the paths that a tool such as certbot writes when it is run, for others to read.
func (c *converter) recordFilledPaths() {
	var paths []string
	for _, s := range c.project.DisabledServices {
		for _, v := range s.Volumes {
			if name, ours := c.Tree.Rel(path.Clean(v.Source)); ours && v.Type == types.VolumeTypeBind && !v.ReadOnly {
				paths = append(paths, kept(c.fromStack(name)))
			}
		}
	}
	c.Filled = sorted(paths)
}

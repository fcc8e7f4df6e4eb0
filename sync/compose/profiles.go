package compose

import "github.com/compose-spec/compose-go/v2/types"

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

package compose

// recordComposeGaps notes what Docker Compose would not do as gitopsd does, unless an override file tells it to.
func (c *converter) recordComposeGaps() {
	if c.Needs == nil {
		return
	}
	inputs := &c.Needs.Inputs
	inputs.Inline = map[string]map[string]string{"configs": {}, "secrets": {}}
	for _, name := range sortedKeys(c.project.Services) {
		in := c.project.Services[name]
		if in.Restart == "" && (in.Deploy == nil || in.Deploy.RestartPolicy == nil) {
			inputs.NoRestart = append(inputs.NoRestart, name)
		}
		for _, use := range in.Configs {
			if declared := c.project.Configs[use.Source]; in.ReadOnly && declared.File == "" && !bool(declared.External) {
				inputs.Inline["configs"][use.Source] = declared.Content
			}
		}
		for _, use := range in.Secrets {
			if value, isSet := c.vars.Lookup(c.project.Secrets[use.Source].Environment); in.ReadOnly && isSet {
				inputs.Inline["secrets"][use.Source] = value
			}
		}
	}
}

package service

import (
	_ "embed"
	"strings"
)

// The deb and rpm packages ship these two files unchanged.
var (
	//go:embed gitopsd.service
	agentUnit string
	//go:embed gitopsd-shutdown.service
	shutdownUnit string
)

// unitMarker starts the unit files that Install may replace and Uninstall may remove.
const unitMarker = "# Installed by gitopsd."

// units returns the unit files by name, for programs in binDir.
func (s Service) units(binDir string) map[string]string {
	command := binDir + "/gitopsd"
	if instance, named := strings.CutPrefix(s.Name, defaultName+"-"); named {
		command += " --instance " + instance
	}
	adapt := strings.NewReplacer(
		packageBinDir+"/gitopsd", command,
		"/etc/default/gitopsd", "/etc/default/"+s.Name,
		"gitopsd-shutdown.service", s.shutdownUnitName(),
	)
	return map[string]string{
		s.unitName():         adapt.Replace(agentUnit),
		s.shutdownUnitName(): adapt.Replace(shutdownUnit),
	}
}

func (s Service) unitName() string         { return s.Name + ".service" }
func (s Service) shutdownUnitName() string { return s.Name + "-shutdown.service" }

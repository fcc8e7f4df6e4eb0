package taskrun

// The markers of the part of /etc/hosts that the worker maintains.
const (
	HostNamesBegin = "\n# Services of this stack on this node, kept up to date by gitopsd\n"
	HostNamesEnd   = "# End of services\n"
	// MaxHostsFile bounds what is read of a file that the container can write.
	MaxHostsFile = 16 << 20
)

// hostNamesSection returns the part of a new task's /etc/hosts that updateHostNames maintains.
func (j *Job) hostNamesSection() string {
	if j.Task.Spec.NetworkMode != "host" {
		return ""
	}
	return HostNamesBegin + j.HostNames + HostNamesEnd
}

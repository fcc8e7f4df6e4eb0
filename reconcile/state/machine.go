package state

// This file has the records that keep a service with the machine whose files, devices or addresses it uses.

// PredecessorSuffix is appended to the name of a lost node when a restored server takes that name.
const PredecessorSuffix = "-old"

// Residences say, by service key, where a service that uses its host runs or last ran.
const Residences Records[Residence] = "residence"

// Residence is the node of a service's first slot.
type Residence struct {
	Node  string   `json:"node"`            // ID
	Paths []string `json:"paths,omitempty"` // the host paths that it mounted there
	// IsReleased is set once an operator has given up the node.
	IsReleased bool `json:"released,omitempty"`
}

// HostLooks are named by stack. The scheduler writes one while a placement depends on the nodes' disks, and deletes it
// afterward. The leader keeps its findings current meanwhile.
const HostLooks Records[HostLook] = "host-look"

// HostLook has a finding for each node ID, and each host path, device or IP address that is of interest there.
type HostLook map[string]map[string]Finding

// Finding is what a node has at a host path.
type Finding string

// The findings.
const (
	NotAsked     Finding = ""
	FoundFiles   Finding = "files"   // also a device or address that the node has
	FoundNothing Finding = "nothing" // the path is missing, or has only directories
	FoundGone    Finding = "gone"    // as FoundNothing, but a service has had files there
	NoAnswer     Finding = "no-answer"
)

// IsComplete reports whether every node has been asked.
func (l HostLook) IsComplete() bool {
	for _, node := range Keys(l) {
		for _, name := range Keys(l[node]) {
			if l[node][name] == NotAsked {
				return false
			}
		}
	}
	return true
}

// Set records a finding.
func (l HostLook) Set(node, name string, found Finding) {
	if l[node] == nil {
		l[node] = map[string]Finding{}
	}
	l[node][name] = found
}

// AnswerLooks returns the looks with new findings. It calls ask once, for all of them together.
func AnswerLooks(looks map[string]HostLook, ask func(HostLook) HostLook) map[string]HostLook {
	each := func(visit func(stack, node, name string)) {
		for _, stack := range Keys(looks) {
			for _, node := range Keys(looks[stack]) {
				for _, name := range Keys(looks[stack][node]) {
					visit(stack, node, name)
				}
			}
		}
	}
	all := HostLook{}
	answered := map[string]HostLook{}
	each(func(stack, node, name string) {
		all.Set(node, name, NotAsked)
		answered[stack] = HostLook{}
	})
	all = ask(all)
	each(func(stack, node, name string) { answered[stack].Set(node, name, all[node][name]) })
	return answered
}

// EmptyMounts exist, by service key, while a running service has a host path without files.
const EmptyMounts Records[EmptyPaths] = "empty-mounts"

// EmptyPaths lists the host paths that are empty on a node.
type EmptyPaths struct {
	Node string `json:"node"` // ID
	// Elsewhere has, for each path, the IDs of the other eligible nodes on which it has files.
	Elsewhere map[string][]string `json:"elsewhere"`
}

func init() { Declare(Residences, HostLooks, EmptyMounts) }

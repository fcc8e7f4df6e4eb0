package manifest

// Stack is one Compose project.
type Stack struct {
	Name     string    `json:"name"`
	Services []Service `json:"services"`           // sorted by name
	Networks []Network `json:"networks,omitempty"` // sorted by name
	Volumes  []Volume  `json:"volumes,omitempty"`  // sorted by name
	Secrets  []Secret  `json:"secrets,omitempty"`  // sorted by name

	DependsOn    []string `json:"dependsOn,omitempty"` // stacks that must be Ready first, sorted
	Suspended    bool     `json:"suspended,omitzero"`  // syncing is suspended by a setting in Git
	PruneOff     bool     `json:"pruneOff,omitzero"`
	PruneVolumes *bool    `json:"pruneVolumes,omitempty"` // pruning deletes volumes; nil = the source's setting
	Drift        Drift    `json:"drift,omitempty"`        // empty = heal
	// IgnoreDrift lists field paths, such as `web.resources.memory`, whose drift is neither healed nor reported.
	IgnoreDrift []string `json:"ignoreDrift,omitempty"`
	Policy      string   `json:"policy,omitempty"` // enforce, warn or off; empty = enforce
	// DataRoot is the absolute host directory that contains the data paths. Empty means the node's default.
	DataRoot      string   `json:"dataRoot,omitempty"`
	RollbackStack bool     `json:"rollbackStack,omitzero"` // one failed service rolls the whole stack back
	Quota         Quota    `json:"quota,omitzero"`
	Approval      bool     `json:"approval,omitzero"` // each change waits for approval
	Windows       []Window `json:"windows,omitempty"` // when changes may start; empty = at any time
	Hooks         *Hooks   `json:"hooks,omitempty"`

	AccessRules map[string]AccessRule `json:"accessRules,omitempty"` // by name; format 6

	// HasBackups is set if a service has a backup policy, so that other stacks need no search.
	HasBackups bool `json:"hasBackups,omitzero"`
	// HasStandby is the same for standby copies. Log format 6.
	HasStandby bool `json:"hasStandby,omitzero"`

	// Charts lists the Helm releases that the stack was rendered from, sorted.
	Charts []Chart `json:"charts,omitempty" since:"7"`
	// MainContainers has the name that the main container of each service has in its Kubernetes pod, if that differs.
	MainContainers map[string]string `json:"mainContainers,omitempty" since:"7"`
	// ClusterIPs lists, sorted, the frontends that have an address of their own on the stack's first network. No service
	// needs to have such a frontend.
	ClusterIPs []string `json:"clusterIPs,omitempty" since:"8"`
	// Claims has its Kubernetes claims by volume name. The key SERVICE/ stands for the claim templates of a StatefulSet.
	Claims map[string]Claim `json:"claims,omitempty" since:"8"`

	// Node is the name of the node for which gitops.yaml lists the stack, or empty. See [Stack.Machine].
	Node string `json:"node,omitempty" since:"11"`
	// ClusterWide is set if a listed stack is only placed on its node, because its format is not Compose.
	ClusterWide bool `json:"clusterWide,omitzero" since:"11"`
	// Project is the Compose project of a listed stack that has a second name, and otherwise empty. The names of its
	// networks, volumes and containers derive from the project. See [Stack.ProjectName].
	Project string `json:"project,omitempty" since:"11"`
	// WaveNodes has the node of each stack in DependsOn that is there only because of a wave, and that is listed for
	// another node. Such a stack is not awaited while its node is absent.
	WaveNodes map[string]string `json:"waveNodes,omitempty" since:"11"`

	// Origins has the position of each field, by service and field path ("web.privileged"), or "" for the stack. It is
	// not part of the hash.
	Origins map[string]Pos `json:"-"`
	// Exposed lists the `expose` entries by container. Not part of the hash.
	Exposed map[string][]string `json:"-"`
	// Metadata has the labels and annotations that only policy reads, by service. Not part of the hash.
	Metadata map[string]Metadata `json:"-"`
	// Tagged lists the services of Nomad jobs that have tags for Traefik. Not part of the hash.
	Tagged []TaggedPort `json:"-"`
	// Dir and Files are where the stack was found. They are not part of the hash, so moving a directory is no change.
	Dir   string   `json:"-"`
	Files []string `json:"-"`
	// Format names the format of the files, for [Stack.Advise]. It is empty for Compose and in a stored release.
	Format string `json:"-"`
	// SecretValues has the values of the secrets in the revision, by Secret.Name. They are sealed before anything is
	// written to the Raft log.
	SecretValues map[string][]byte `json:"-"`
}

// Pos is a position in a file of the repository.
type Pos struct {
	File string `json:"file,omitempty"`
	Line int    `json:"line,omitzero"` // from 1; 0 = the file as a whole
}

// Drift is how a stack handles running state that differs from its revision.
type Drift string

// The drift modes of a stack.
const (
	DriftHeal   Drift = ""       // correct it
	DriftReport Drift = "report" // only report it
)

// Gated reports whether a change may have to wait for approval or for a window.
func (s *Stack) Gated() bool { return s.Approval || len(s.Windows) > 0 }

// Service returns the service with the given name, or nil.
func (s *Stack) Service(name string) *Service {
	for i := range s.Services {
		if s.Services[i].Name == name {
			return &s.Services[i]
		}
	}
	return nil
}

// Origin returns the position of a service's field, or else of the nearest enclosing field that has one.
func (s *Stack) Origin(path string) Pos {
	for p := path; ; {
		if pos, ok := s.Origins[p]; ok {
			return pos
		}
		cut := -1
		for i := len(p) - 1; i >= 0; i-- {
			if p[i] == '.' || p[i] == '[' {
				cut = i
				break
			}
		}
		if cut < 0 {
			pos := s.Origins[""]
			if pos.File == "" && len(s.Files) > 0 {
				pos.File = s.Files[0]
			}
			return pos
		}
		p = p[:cut]
	}
}

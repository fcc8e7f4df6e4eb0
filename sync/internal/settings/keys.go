// Package settings reads gitops.yaml, the optional file that lists and configures the stacks of a source, and
// applies it to stacks of any format. The struct tags are the source of the validation, the JSON schema and the
// reference page.
package settings

import (
	"encoding/json"
	"reflect"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// FileName is the name of the file, at the top of a source's path.
const FileName = "gitops.yaml"

// File is the content of gitops.yaml.
type File struct {
	Stacks   []Stack                    `yaml:"stacks" doc:"Stacks that discovery does not find, and settings for those that it finds."`
	Discover *bool                      `yaml:"discover" doc:"Whether each directory with a Compose file is a stack. With false, only the listed stacks exist. Default true."`
	Exclude  []string                   `yaml:"exclude" doc:"Directories to skip and unused Compose files not to report, as patterns relative to this file: old, */examples, **/test."`
	Vars     map[string]yamlfile.Scalar `yaml:"vars" doc:"Variables for all stacks. They override .env."`
	Profiles []string                   `yaml:"profiles" doc:"Compose profiles to enable."`
	Clusters map[string]clusterEntry    `yaml:"clusters" doc:"Overrides by cluster name."`
	Nodes    map[string]nodeEntry       `yaml:"nodes" doc:"The stacks and variables of each machine, by node name."`
	Prune    pruneEntry                 `yaml:"prune" doc:"Removal of stacks and services that are no longer in Git."`
	Defaults defaultsEntry              `yaml:"defaults" doc:"Resource limits, the update order and the backup policy for services that set none."`
	Policy   string                     `yaml:"policy" enum:"enforce warn off" doc:"Default policy level. It can only be stricter than the operator's level."`

	Placement string `yaml:"placement" enum:"spread binpack" doc:"Default placement: spread tasks over nodes, or fill one node at a time. Default spread."`
	Rebalance *bool  `yaml:"rebalance" doc:"Move running tasks when they are spread unevenly, as after a node joins. Default false."`
	DataRoot  string `yaml:"dataRoot" doc:"Absolute host directory for relative mounts that are data. Each stack gets a subdirectory."`

	Windows      []*extension.Window `yaml:"windows" doc:"Default sync windows: when changes may start."`
	ChangeBudget int                 `yaml:"changeBudget" min:"1" max:"100" doc:"Percentage of services that one revision may change without approval. Default 100."`

	StrictVariables bool `yaml:"strictVariables" doc:"Fail a stack that uses an unset variable without a default. Default false."`

	VolumePlugins []string `yaml:"volumePlugins" doc:"Volume drivers that the nodes have a plugin for. A volume with another driver needs approval, and is then local."`

	AllowFrom map[string][]string `yaml:"allowFrom" doc:"Client addresses or CIDRs by ingress class, gateway or Service/NAME. [all] admits everyone, and [] nobody."`

	ImageUpdates []imageUpdateEntry `yaml:"imageUpdates" doc:"Images that the agent keeps up to date in Git."`
	Promotions   []promotionEntry   `yaml:"promotions" doc:"Pull requests that pin a healthy stack's digests elsewhere."`

	Path string `yaml:"-"` // in the repository
	root *yaml.Node

	replacesWatchtower bool
}

// Stack is one stack of gitops.yaml.
type Stack struct {
	Name      string                     `yaml:"name" doc:"Stack name. Without path and files, the entry configures the discovered stack of this name."`
	Path      string                     `yaml:"path" doc:"Stack directory, relative to gitops.yaml."`
	Files     []string                   `yaml:"files" doc:"Compose files in merge order, relative to path."`
	Format    string                     `yaml:"format" choices:"formats" doc:"Format of the files: compose, kubernetes, kustomize, helm, flux, nomad or ecs. Default compose. Others need path, files or chart."`
	Only      []string                   `yaml:"only" doc:"Clusters that run the stack, by name or by labels such as env=prod,region!=us. Default: all."`
	Clusters  map[string]stackCluster    `yaml:"clusters" doc:"Overrides by cluster name."`
	Vars      map[string]yamlfile.Scalar `yaml:"vars" doc:"Variables for this stack. They override the top-level, cluster and node variables."`
	Profiles  []string                   `yaml:"profiles" doc:"Compose profiles to enable."`
	DependsOn []string                   `yaml:"dependsOn" doc:"Stacks that must be Ready first."`
	Wave      int                        `yaml:"wave" min:"-1000" max:"1000" doc:"Stacks in a lower wave must be Ready first. Default 0."`
	Suspend   bool                       `yaml:"suspend" doc:"Stop applying new revisions. Running tasks are still healed."`
	Prune     *bool                      `yaml:"prune" doc:"Remove services that are no longer in Git. Default true."`
	Volumes   *bool                      `yaml:"pruneVolumes" doc:"Delete volumes and their data when pruning. Default: prune.volumes in gitops.yaml."`
	Drift     string                     `yaml:"drift" enum:"heal report" doc:"Correct drift or only report it. Default heal."`
	Ignore    []string                   `yaml:"ignoreDrift" doc:"Fields whose drift is ignored, such as web.resources.memory."`
	Policy    string                     `yaml:"policy" enum:"enforce warn off" doc:"Policy level. It can only be stricter than the operator's level."`
	DataRoot  string                     `yaml:"dataRoot" doc:"Absolute host directory for relative mounts that are data."`
	Rollback  string                     `yaml:"rollback" enum:"service stack" doc:"With stack, one failed service rolls back the whole stack. With service, it rolls back alone. By default, services that share its new image follow."`
	Quota     *extension.Quota           `yaml:"quota" doc:"Limits for all tasks together. Tasks beyond the quota are not created."`
	Approval  string                     `yaml:"approval" enum:"required" doc:"Require approval for each change."`
	Windows   []*extension.Window        `yaml:"windows" doc:"Sync windows: when changes may start. They replace the default windows."`
	Hooks     *extension.Hooks           `yaml:"hooks" doc:"Jobs that run once for each release of the stack."`
	Rollout   *extension.Rollout         `yaml:"rollout" doc:"Default rollout for services that define none."`

	AccessRules map[string]*extension.AccessRule `yaml:"accessRules" doc:"Named rules that the routes of all stacks of the source can use."`

	Seed            []string `yaml:"seed" doc:"Mounted repository paths that are copied once and then kept as writable data, relative to the stack's directory."`
	EnvFiles        []string `yaml:"envFiles" doc:"Env files for interpolation instead of .env, relative to the stack's directory. Later files win."`
	StrictVariables *bool    `yaml:"strictVariables" doc:"Fail the stack if it uses an unset variable without a default. Default: the top-level value."`
	KeepEncrypted   bool     `yaml:"keepEncrypted" doc:"Mount SOPS files without decrypting them, for programs that have their own key. Default false."`

	GeneratedSecrets []GeneratedEntry `yaml:"generatedSecrets" doc:"Sealed variables from Secrets that the charts of other stacks generate. They override all other variables."`
	SecretStores     []StoreEntry     `yaml:"secretStores" doc:"Sealed variables from Vault or another secret store. They override stored variables, and later entries win."`
	IdentityTokens   []TokenEntry     `yaml:"identityTokens" doc:"Signed tokens with which tasks prove their identity."`

	Chart       *Chart                    `yaml:"chart" doc:"With format helm, a chart to download instead of the one at path."`
	Release     string                    `yaml:"release" doc:"Name of the Helm release. Default: the stack's name."`
	ValuesFiles []string                  `yaml:"valuesFiles" doc:"Helm values files, relative to gitops.yaml. Later files win."`
	Values      map[string]any            `yaml:"values" doc:"Helm values, which override valuesFiles. They can use variables."`
	Namespace   string                    `yaml:"namespace" doc:"Namespace of Kubernetes objects that have none. Default: the only one that they name, or the stack's name."`
	Host        string                    `yaml:"host" doc:"Host name for Ingress rules and HTTPRoutes that have none."`
	Network     string                    `yaml:"network" doc:"Network of a stack that is not a Compose file. Default: one for all such stacks of the source."`
	Services    map[string]map[string]any `yaml:"services" doc:"For formats without x-gitops, its keys by service, such as rollout and backup. They also take image, and Nomad and ECS services replicas."`
	Skip        []string                  `yaml:"skip" doc:"Kubernetes objects to leave out, as KIND or KIND/NAME."`

	AllowFrom   map[string][]string `yaml:"allowFrom" doc:"As at the top level, for this stack."`
	DisableWait bool                `yaml:"disableWait" doc:"Run post-install and post-upgrade hooks once the databases are ready, without waiting for the other pods, like Helm without --wait."`
	Substitute  *bool               `yaml:"substitute" doc:"Replace ${NAME} by the stack's variables in Kubernetes files, values files and ECS files. With false, such text stays without a message."`
}

// stackCluster holds the overrides for one stack in one cluster.
type stackCluster struct {
	Files    []string                   `yaml:"files" doc:"Override files, merged after the others, relative to the stack's directory."`
	Vars     map[string]yamlfile.Scalar `yaml:"vars" doc:"Variables that override all others in this file."`
	Profiles []string                   `yaml:"profiles" doc:"Additional Compose profiles to enable."`
	Suspend  *bool                      `yaml:"suspend" doc:"Stop applying new revisions in this cluster."`
}

// clusterEntry holds the overrides for all stacks in one cluster.
type clusterEntry struct {
	Labels   map[string]yamlfile.Scalar `yaml:"labels" doc:"Labels by which stacks select this cluster under only."`
	Vars     map[string]yamlfile.Scalar `yaml:"vars" doc:"Variables for all stacks in this cluster."`
	Profiles []string                   `yaml:"profiles" doc:"Additional Compose profiles to enable."`

	Placement string `yaml:"placement" enum:"spread binpack" doc:"How tasks are placed in this cluster."`
	Rebalance *bool  `yaml:"rebalance" doc:"Whether running tasks move in this cluster when they are spread unevenly."`
}

type pruneEntry struct {
	Enabled *bool `yaml:"enabled" doc:"Whether to prune. Default true."`
	Budget  int   `yaml:"budget" min:"1" max:"100" doc:"Percentage of stacks, services or volumes that one revision may remove without approval. Default 50."`
	Volumes bool  `yaml:"volumes" doc:"Delete volumes and their data when pruning. Default false."`
}

type defaultsEntry struct {
	Memory string          `yaml:"memory" doc:"Memory limit, such as 256m."`
	CPUs   yamlfile.Scalar `yaml:"cpus" doc:"CPU limit, such as 0.5."`
	Pids   int64           `yaml:"pids" min:"1" max:"4194304" doc:"Maximum number of processes and threads."`
	Order  string          `yaml:"order" enum:"stop-first start-first" doc:"Update order of Compose services. start-first applies only where two tasks can safely overlap. Default stop-first."`

	Backup *extension.DefaultBackup `yaml:"backup" doc:"Back up the volumes, data directories and writable host paths of all services."`
}

// Schema returns the JSON schema of the file.
func Schema() []byte {
	s := yamlfile.Schema(reflect.TypeFor[File]())
	s["$schema"] = "https://json-schema.org/draft/2020-12/schema"
	s["title"] = "gitops.yaml"
	s["description"] = "Settings for the stacks of a source. All keys are optional."
	out, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		panic(err) // maps of strings and numbers always have a JSON form
	}
	return append(out, '\n')
}

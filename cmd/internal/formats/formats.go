// Package formats lists the input formats of the product. The daemon and the client both render with this list.
package formats

import (
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/ecs"
	"github.com/gitopsd/gitopsd/sync/kubernetes"
	"github.com/gitopsd/gitopsd/sync/nomad"
	"github.com/gitopsd/gitopsd/sync/render"
)

// Readers lists the formats. The first is the default. A stack uses another one only if its entry in
// gitops.yaml names that format.
var Readers = []render.Reader{
	compose.Reader{},
	kubernetes.Manifests, kubernetes.Kustomize, kubernetes.Helm, kubernetes.Flux,
	nomad.Reader{}, ecs.Reader{},
}

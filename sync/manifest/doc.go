// Package manifest defines desired state: one revision of a source, rendered and resolved, as plain data.
//
// Rendering reads a checkout and builds a [Bundle] of [Stack], [Service] and [Container] values, with the networks,
// volumes and files that they name and the [Problem]s that it found. [Resolve] writes the defaults into it, so that a
// later version with other defaults changes nothing that runs. [Validate] checks a stack. [Canonical] encodes an object
// and [Hash] identifies it. [Compare] reports what a change of a service means for its tasks: nothing, an update in
// place, or a replacement.
//
// The package is pure: it has no I/O, clock, YAML or third-party types. The canonical form omits unset fields, so
// adding a field changes no hash.
package manifest

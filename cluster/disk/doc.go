// Package disk has the data on the disk of one node: volumes, host paths and written repository mounts, and how their
// files are identified and copied. It knows nothing of other nodes.
package disk

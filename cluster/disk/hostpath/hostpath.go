// Package hostpath tells the host paths that hold a program's data from those that belong to the system, and looks at
// them on a node's disk.
package hostpath

// Format is the first log format in which host paths are backed up, and their loss is recorded.
const Format = 10

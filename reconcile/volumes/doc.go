// Package volumes has the rules about recorded volumes: who uses and claims them, which are backed up, have a standby
// copy or may be pruned, and when a writable repository path becomes one. Package data finds where a slot's data is.
package volumes

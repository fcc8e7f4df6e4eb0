// Package volumes has the rules about recorded volumes: who uses and claims them, which are backed up, have a standby
// copy or may be pruned, and when a writable repository path becomes one. Package data finds where a slot's data is.
//
// It also has the records of each [Operation] and [Standby], from which the claims follow. The planners in
// reconcile/backup write them.
package volumes

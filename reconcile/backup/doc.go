// Package backup has the planners that work on the data of volumes: workflow for backups, restores and moves, and
// failover for standby copies. They are above decide, because they stop a service only if a dry run starts it again.
// Their records are in package volumes.
package backup

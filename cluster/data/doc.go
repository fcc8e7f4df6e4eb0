// Package data has the operations that keep data safe across the cluster: backups, checkpoints, restores, moves and
// standbys.
package data

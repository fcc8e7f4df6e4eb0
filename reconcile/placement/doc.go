// Package placement has the rules for which node may run a task: the scheduler, the condition of nodes, leases and the
// limits of teams.
package placement

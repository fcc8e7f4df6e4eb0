// Package keeper has what runs in gitops-keeper, the process that outlives the agent: leases, task logs, DNS, the
// userspace overlay and open sockets. It imports nothing else of cluster but helpers, which keeps that program small.
package keeper

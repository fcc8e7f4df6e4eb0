// Package change says what a revision changes: which services leave, and which service takes over what another one
// holds. It stores nothing and plans nothing.
//
// A service holds four kinds of things: its name and fixed address on a network, published ports, routes, and data. A
// link (link.go) compares the holder before a change with a possible holder after it, in any two stacks. A [Departure]
// says how far a service has left Git.
//
// There are three pairs of before and after:
//
//   - [Revision] compares the applied releases of a source with a rendered revision, for guards, plans and ties.
//   - [Cluster] compares the services that exist with the applied releases, for handovers.
//   - [Deployment] compares the stable release of one stack with its applied one, for rollbacks.
//
// Other packages do not see links. Each question is a named filter that chooses its evidence and its scope, so the
// differences between the rules are visible here.
package change

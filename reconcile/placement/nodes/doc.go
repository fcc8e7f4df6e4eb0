// Package nodes knows the condition of each node. [Observe] turns gossip into node records, the predicates read those
// records, and [Cache] describes the nodes to the scheduler.
package nodes

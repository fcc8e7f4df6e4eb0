// Package internal has the helpers that only reconcile uses: lookups, graphs, counters and allow lists.
package internal

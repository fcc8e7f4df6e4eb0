// Package reconcile has all decisions of the cluster, in a folder for each subject.
//
// Everything below it is a pure function of a view of the state and a time. There are no clocks, goroutines or logging.
// A package imports only its own folder and lower layers; docs/architecture.md has the map.
package reconcile

// Package service has the rules for one service and its tasks: the pace of a rollout, its scale, and what a node does
// next.
package service

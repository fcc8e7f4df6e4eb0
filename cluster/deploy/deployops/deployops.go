// Package deployops implements the commands that decide what is deployed: those of sources, stacks, rollouts and
// rollbacks. It also has the [Gate], where policy evaluates every operation.
package deployops

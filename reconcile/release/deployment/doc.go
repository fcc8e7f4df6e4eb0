// Package deployment reads and advances the stored record of a stack's deployment: its outcome and history, the
// rollouts of its services, and the holds that stop them. Accepting, deciding, status and commands share these rules.
package deployment

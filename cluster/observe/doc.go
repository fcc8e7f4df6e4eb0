// Package observe has what tells operators about the cluster: logs, metrics, resource usage, self-checks and alerts.
package observe

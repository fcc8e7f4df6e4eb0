// Package tasks has what acts on running containers: commands, copies, one-off tasks, the Docker API, adoption, and the
// rules for images and processes.
package tasks

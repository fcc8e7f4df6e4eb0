// Package release has the rules for what a release contains and changes: its images, builds, jobs, dependencies and
// outcome.
package release

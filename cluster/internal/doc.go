// Package internal has small helpers without a subject of their own, such as periodic work and durable files.
package internal

// Package transport has how nodes find and trust each other: gossip, and the certificates of the cluster port.
package transport

// Package member has the membership of the cluster: joining and leaving, access tokens, keys, and the recovery of its state.
package member

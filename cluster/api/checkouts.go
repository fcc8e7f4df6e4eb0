package api

// ResetVolume gives the committed files in Operation.Volume, a written repository mount, their content from Git again.
var ResetVolume = newAction("volume.reset", RoleAdmin, clusterScope, func(op Operation, _ struct{}) error {
	return requireVolume(op)
})

// Routes about writable repository mounts.
var (
	// ScanCheckouts returns when every write so far on a reachable node has a volume.
	ScanCheckouts = newEndpoint[StackQuery, Result](
		"POST /v1/volumes/scan", RoleOperator, stackScope, "Have the nodes record the repository mounts with writes")
	// NodeCheckouts returns the log index that has the node's records.
	NodeCheckouts = newEndpoint[CheckoutRequest, Result](
		"POST /v1/node/checkouts", roleNode, clusterScope, "Record the node's repository mounts with writes")
)

// CheckoutRequest is the input of [NodeCheckouts].
type CheckoutRequest struct {
	Reset string `json:"reset,omitempty"` // the key of a volume to reset first
}

package api

// ResetVolume gives the committed files in Operation.Volume, a written repository mount, their content from Git again.
var ResetVolume = newAction("volume.reset", RoleAdmin, clusterScope, checkFields[struct{}](requireVolume), KeepsDeployed)

// Routes about writable repository mounts.
var (
	// ScanWorkCopies returns when every write so far on a reachable node has a volume.
	ScanWorkCopies = newEndpoint[StackQuery, Result](
		"POST /v1/volumes/scan", RoleOperator, stackScope, "Have the nodes record the repository mounts with writes")
	// NodeWorkCopies returns the log index that has the node's records.
	NodeWorkCopies = newEndpoint[WorkCopyRequest, Result](
		"POST /v1/node/checkouts", roleNode, clusterScope, "Record the node's repository mounts with writes")
)

// WorkCopyRequest is the input of [NodeWorkCopies].
type WorkCopyRequest struct {
	Reset string `json:"reset,omitempty"` // the key of a volume to reset first
}

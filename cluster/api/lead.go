package api

// LeadNode makes the server of Operation.Node the leader.
var LeadNode = newAction("node.lead", RoleAdmin, clusterScope, checkFields[struct{}](requireNode))

package state

import "time"

// Ties connect the deployment of a stack to those of other stacks, when a commit removes or moves something that
// clients use. All lists are sorted.
type Ties struct {
	// Awaits lists the stacks that must be deployed before this one gives anything up.
	Awaits []string `json:"awaits,omitempty"`
	// Follows lists the stacks with which it hands something over. If one of them fails, it rolls back.
	Follows []string `json:"follows,omitempty"`
	// Takes lists the stacks from which it takes over a name, port, route or data.
	Takes []string `json:"takes,omitempty"`
	// Calls was written up to 0.6.0.
	Calls map[string][]string `json:"calls,omitempty"`
	// Keeps lists the ports, routes and aliases that its services hold until IsReleased, although Git lacks them.
	Keeps []string `json:"keeps,omitempty"`

	// IsReady is set once only other stacks keep the deployment, or the removal, from ending.
	IsReady bool `json:"ready,omitempty"`
	// IsReleased is set once it has begun to give up what it kept.
	IsReleased bool `json:"released,omitempty"`
	// IsTentative and Withdrawn were written by 0.7.0.
	IsTentative bool      `json:"tentative,omitempty" since:"10"`
	Withdrawn   time.Time `json:"withdrawn,omitzero" since:"10"`
}

// LostName is a name that has left a network, with a service that may still call it.
type LostName struct {
	Name    string `json:"name"`
	Network string `json:"network"`
	Stack   string `json:"stack"` // of the caller
	Service string `json:"service"`
	Where   string `json:"where"` // such as "variable DB_HOST"
	// IsDenied is set if the name still exists, but a network policy has cut the service off from it.
	IsDenied bool `json:"denied,omitzero" since:"9"`
}

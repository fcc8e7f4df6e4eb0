package state

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Object is one of the kinds of objects that tables hold.
type Object interface {
	Cluster | Node | Source | Stack | Release | Spec | Service | Retired | Task | Report |
		Volume | Network | Image | Secret | Event | Token | Removed | Access | Record
	table() string
}

var tableNames = slices.Sorted(maps.Keys(tables))

// Reason explains a state with an ID known to `gitopsctl explain` and a specific message. Code depends on its ID and
// its cause, never on the message.
type Reason struct {
	ID      string `json:"id"`
	Message string `json:"message"`
	Cause   Cause  `json:"cause,omitzero" since:"7"`
	// Next repeats the part of Message that says what to do. [Reason.Advise] sets it.
	Next string `json:"next,omitempty" since:"8"`
}

func (r Reason) String() string {
	if r.ID == "" {
		return r.Message
	}
	return r.ID + ": " + r.Message
}

// Count formats a number with its noun: "1 task", "2 tasks".
func Count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return strconv.Itoa(n) + " " + what + "s"
}

// Volume is data that a task left on a node: a named or anonymous volume, a data path, a writable
// bind. Its key is VolumeKey.
type Volume struct {
	Name    string             `json:"name"` // real name, or path
	Kind    manifest.MountKind `json:"kind"`
	Stack   string             `json:"stack"`
	Service string             `json:"service,omitempty"` // of an anonymous one
	Slot    int                `json:"slot,omitempty"`
	Node    string             `json:"node"`
	Orphan  bool               `json:"orphan,omitempty"` // no release uses it
	// Own is set if the node created the directory for the stack. Only such data is ever deleted.
	Own bool `json:"own,omitempty"`
	// Removing tells the node to delete the data and then this record. Stuck says why that has
	// failed so far.
	Removing *Reason `json:"removing,omitempty"`
	Stuck    *Reason `json:"stuck,omitempty"`
	// Unwritten marks a work copy that is recorded before its first write, for a backup or a standby copy.
	Unwritten bool `json:"unwritten,omitempty" since:"8"`
}

// VolumeKey is the key of a volume: data on a node.
func VolumeKey(node string, kind manifest.MountKind, name string) string {
	return node + "/" + string(kind) + "/" + strings.TrimPrefix(name, "/")
}

// Network is a network that tasks of a stack, or of several, share, by its real name.
type Network struct {
	Stack    string            `json:"stack,omitempty"` // declaring stack; empty if external
	Internal bool              `json:"internal,omitempty"`
	Subnets  map[string]string `json:"subnets,omitempty"` // CIDR by node, kept while it has tasks
	Subnet   string            `json:"subnet,omitempty"`  // from ipam; empty to use the node blocks
	Gateway  string            `json:"gateway,omitempty"` // of the file's subnet
	// Cursor maps each node to the task address allocated last. Format 5.
	Cursor map[string]string `json:"cursor,omitempty"`
	// Released lists the addresses of recently replaced tasks, oldest first. Format 5.
	Released []string `json:"released,omitempty"`
	// Macvlan is set if Subnet is a LAN that the tasks join directly. Format 5.
	Macvlan *manifest.Macvlan `json:"macvlan,omitempty"`

	Pool *manifest.AddressPool `json:"pool,omitempty" since:"7"`
	// Separate has the nodes whose listed stacks need the network with other settings, or repeat its addresses. Their
	// parts are connected to no other node. See [Network.On].
	Separate map[string]NetworkSettings `json:"separate,omitempty" since:"11"`
}

// Image pins an image reference to a digest. Its key is "spec/container", optionally followed by
// "/stack".
type Image struct {
	Ref    string `json:"ref"`
	Digest string `json:"digest"`
}

// Secret is a sealed value, by name. Only nodes that it is sealed to can open it.
type Secret struct {
	Name   string            `json:"name"`
	Ref    string            `json:"ref"`             // keyed hash of the value
	Sealed []byte            `json:"sealed"`          // the value, encrypted with a data key
	Keys   map[string][]byte `json:"keys"`            // node -> the data key, sealed to that node
	Stack  string            `json:"stack,omitempty"` // owning stack; empty if set by a user
	// SetAt is the log time when the value was set. If it is zero, use [Entry.At]. Format 5.
	SetAt time.Time `json:"setAt,omitzero"`
	// Leased lists the [LeasedPath] of each marker in the value. Open such a secret with [View.OpenFilled].
	Leased []string `json:"leased,omitempty" since:"7"`
	// IsCanary is set if the value goes through canary and blue-green steps.
	IsCanary bool `json:"canary,omitempty" since:"14"`
}

// Event is one line of history. Keys grow with time.
type Event struct {
	Time     time.Time         `json:"time"` // wall time of the node that wrote it
	Kind     string            `json:"kind"`
	Stack    string            `json:"stack,omitempty"`
	Service  string            `json:"service,omitempty"`
	Task     string            `json:"task,omitempty"`
	Source   string            `json:"source,omitempty"`
	Revision manifest.Revision `json:"revision,omitzero"`
	Actor    string            `json:"actor,omitempty"`
	From     string            `json:"from,omitempty"` // the actor's node name or address
	Reason   Reason            `json:"reason"`
	// Process is set in the events of runtime rules.
	Process *EventProcess `json:"process,omitempty" since:"13"`
	// Occurred is set if the event became certain only later. The API reports it as Time.
	Occurred time.Time `json:"occurred,omitzero" since:"14"`
}

// EventProcess describes a program that a runtime rule does not list.
type EventProcess struct {
	User     int    `json:"user"`    // its user ID
	Command  string `json:"command"` // shortened, and with secrets masked
	Image    string `json:"image"`
	Severity string `json:"severity"` // warning, or error if the rule stops the container
}

// Token is a join token, keyed by ID. Its secret part is not stored.
type Token struct {
	Hash    string    `json:"hash"` // of the secret part
	Role    Role      `json:"role"`
	Made    time.Time `json:"made"`              // wall time
	Expires time.Time `json:"expires"`           // wall time
	By      string    `json:"by"`                // who made it
	UsedBy  string    `json:"usedBy,omitempty"`  // the node that joined with it
	UsedKey string    `json:"usedKey,omitempty"` // fingerprint of that node's first key, which may present it again
	UsedAt  time.Time `json:"usedAt,omitzero"`   // wall time
	// Restricted makes the joining node a restricted worker. Format 5.
	Restricted bool `json:"restricted,omitempty"`
	// OutsidePool becomes [Node.OutsidePool].
	OutsidePool bool `json:"outsidePool,omitempty" since:"15"`
	// Secondary becomes [Node.Secondary].
	Secondary bool `json:"secondary,omitempty" since:"16"`
}

// Removed is a node that was taken out of the cluster, by its id. Its certificate is refused until
// it can't be renewed any more.
type Removed struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`   // wall time
	Ends time.Time `json:"ends"` // wall time after which its certificate is useless
}

// Access is an API token for remote clients, keyed by ID.
type Access struct {
	Name    string    `json:"name"`
	Hash    string    `json:"hash"`             // of the secret part
	Role    string    `json:"role"`             // viewer, operator or admin
	Stacks  []string  `json:"stacks,omitempty"` // scope; empty means all
	Made    time.Time `json:"made"`             // wall time
	Expires time.Time `json:"expires,omitzero"` // wall time; zero = never
	By      string    `json:"by"`               // who made it
}

// EventKey makes the key of the n-th event of a command proposed at the given log time, such that
// keys sort by time.
func EventKey(at time.Time, n int) string { return fmt.Sprintf("%020d.%04d", at.UnixNano(), n) }

// EventTime is the log time in the key of an event.
func EventTime(key string) (at time.Time, ok bool) {
	nanos, _, _ := strings.Cut(key, ".")
	n, err := strconv.ParseInt(nanos, 10, 64)
	return time.Unix(0, n).UTC(), err == nil
}

// KeepEvents is the number of events that are kept of each [Event.Pool].
const KeepEvents = 1000

// The kinds of events that are in the audit trail without being an operation.
const (
	EventRefused = "refused" // a request was refused
	EventPolicy  = "policy"  // another policy came into force
)

// Pool names the events that may displace each other. Neither automatic activity nor refused requests can push users'
// operations out of the audit trail.
func (e Event) Pool() string {
	switch {
	case e.Kind == EventRefused, e.Kind == EventPolicy:
		return e.Kind
	case e.From != "":
		return "user"
	}
	return ""
}

// ListSome joins names for a message, and shortens a long list.
func ListSome(names []string) string {
	const limit = 8
	if len(names) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
	}
	return strings.Join(names, ", ")
}

// Is reports whether the reason belongs to one of the classes.
func (r Reason) Is(classes catalog.Class) bool { return r.ID != "" && catalog.Lookup(r.ID).Is(classes) }

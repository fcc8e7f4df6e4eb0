package state

// The volume table lists the copies of each volume. A volume normally has one, whose node is its home. The records
// in this file cover the exceptions.

// VolumeHomes are named by a volume's key without the node. One exists while a service that is not global has used a
// volume with several copies.
const VolumeHomes Records[VolumeHome] = "volume-home"

// VolumeHome says which copy of a volume is the real one: the only one that is not rejected. It names the other copies
// instead of the real one, so that it stays true when a node of any release moves the volume.
type VolumeHome struct {
	Rejected []string `json:"rejected,omitempty"` // sorted node IDs; empty until an operator chooses
}

// SlotPins say which copy of some data a slot last used. A name is the [SlotKey] followed by the name in [VolumeHomes],
// and the value is the key of the copy. They exist only for host paths and for volumes with several copies.
const SlotPins Records[string] = "slot-pin"

// PrunedVolumes remember which data pruning deleted, so that a service does not return to it unnoticed. A name is the
// volume's key with the node last. The value is the volume's key.
const PrunedVolumes Records[string] = "pruned-volume"

// FormerOwners hold the source of each removed stack that has left volumes behind, by the stack's name.
const FormerOwners Records[string] = "former-owner"

// FoundVolumes are written by each node of a cluster. Use it with OnNode and [FoundVolumesName].
const FoundVolumes Records[Directories] = "found-volumes"

// FoundVolumesName is the name of a node's one record in [FoundVolumes].
const FoundVolumesName = "directories"

// Directories lists the named volumes that exist on a node without a record, such as external ones before their first use.
type Directories struct {
	HasData   map[string]bool `json:"hasData,omitempty"` // by name; false if the directory is empty
	IsPartial bool            `json:"isPartial,omitempty"`
}

// Hostnames hold, by [SlotKey], the host names of containers that were adopted or renamed with their data. A program
// such as RabbitMQ finds its data by that name.
const Hostnames Records[string] = "hostname"

// Rebuilt marks, by name, the sources that have accepted no revision since the state was restored from a backup.
const Rebuilt Records[bool] = "source-rebuilt"

func init() {
	Declare(Hostnames, Rebuilt, VolumeHomes, SlotPins, PrunedVolumes, FormerOwners, FoundVolumes)
}

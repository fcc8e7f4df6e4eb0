package state

// The IDs that one package gives, and another that cannot import it needs.
const (
	ReasonStandstill = "cluster.standstill"
)

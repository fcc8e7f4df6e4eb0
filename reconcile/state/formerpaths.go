package state

// FormerPaths has one record for each node. It maps a task to a path where its data was mounted before, and to which it
// still writes.
const FormerPaths = Records[map[string]string]("former-paths")

func init() { Declare(FormerPaths) }

package state

// FormerPaths has one record for each node. It maps a task to a path where its data was mounted before, and to which it
// still writes.
const FormerPaths = Records[map[string]string]("former-paths")

func init() { Declare(FormerPaths) }

// FormerPathOf returns the former path of its data to which a task has written, or "". Those files end with the task.
func FormerPathOf(v *View, t *Task) string {
	for _, e := range FormerPaths.OnNode(t.Node).All(v) {
		if path := e.Value[t.ID]; path != "" && t.Desired != DesiredStop {
			return path
		}
	}
	return ""
}

package supervisor

// Ensure starts the process unless it is running. Unlike [Keeper.Run], it never replaces a process
// of an earlier release.
func (k *Keeper) Ensure() error {
	if _, alive := k.alive(); alive {
		return nil
	}
	return k.start(nil)
}
